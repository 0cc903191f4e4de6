package host

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/pace"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// lanTransport sends mail, receipts and rotations to peers over the LAN. Safe for
// concurrent use.
type lanTransport struct {
	*env
	host   *Host // alerts the senders of rejected mail
	client *lan.Client
	start  time.Time // when the home was opened

	port atomic.Int64 // 0 if this host does not listen
	off  atomic.Bool

	mu          sync.Mutex              // guards the fields below
	lastRequest map[string]time.Time    // the time of each peer's newest signed request
	budgets     map[string]*pace.Budget // of the requests to each peer
}

func newLANTransport(h *Host) *lanTransport {
	return &lanTransport{
		env: h.env, host: h, client: lan.NewClient(h.now), start: h.now(),
		lastRequest: map[string]time.Time{}, budgets: map[string]*pace.Budget{},
	}
}

func (lt *lanTransport) budgetFor(hostID string) *pace.Budget {
	lt.mu.Lock()
	defer lt.mu.Unlock()
	if lt.budgets[hostID] == nil {
		lt.budgets[hostID] = pace.New(pace.PeerLimit)
	}
	return lt.budgets[hostID]
}

var errLANOff = errors.New("the LAN is disabled by --no-lan")

func (lt *lanTransport) signingCaller() lan.Caller {
	return lan.Caller{Host: lt.self.Name(), Key: lt.self.Keyring().Key, Port: int(lt.port.Load())}
}

// saveListenAddr stores the daemon's LAN address, so that commands in other processes can read it.
func (lt *lanTransport) saveListenAddr(ctx context.Context, addr string) error {
	old, err := lt.savedListenAddr(ctx)
	if err != nil || old == addr {
		return err
	}
	return lt.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.SetFact(t, hostdb.LANAddrFact, addr) })
}

func (lt *lanTransport) savedListenAddr(ctx context.Context) (string, error) {
	return lt.db.Load(ctx, hostdb.Fact, hostdb.LANAddrFact)
}

// sendTo is a peer's job. It announces this host's rotations if announce is set, and then
// sends the mail and the receipts in b.
func (lt *lanTransport) sendTo(ctx context.Context, hostID string, b batch, announce bool) (report Report, err error) {
	if announce {
		err = lt.announceTo(ctx, hostID)
	}
	var errMail, errReceipts error
	report.LAN, errMail = lt.sendMailTo(ctx, hostID, b.rows)
	report.Receipts, errReceipts = lt.sendReceiptsTo(ctx, hostID, b.receipts)
	return report, errors.Join(err, errMail, errReceipts)
}

// forEachPeer calls fn for every host, up to maxLANCalls at a time, so that one
// unresponsive host does not hold up the others.
func forEachPeer[T any](hosts []T, fn func(T) error) error {
	var wg sync.WaitGroup
	errs := make([]error, len(hosts))
	slots := make(chan struct{}, maxLANCalls)
	for i, host := range hosts {
		slots <- struct{}{}
		wg.Go(func() {
			errs[i] = fn(host)
			<-slots
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

func lanReason(cause error) string {
	switch {
	case errors.Is(cause, lan.ErrUnreachable):
		return "the host cannot be reached on the LAN"
	case isUnsupported(cause):
		return "the host's version does not support encrypted mail: upgrade agentmbx there"
	}
	return cause.Error()
}

// lanStatus returns the HTTP status of a peer's error response, or 0.
func lanStatus(err error) int {
	if status, ok := errors.AsType[*lan.StatusError](err); ok {
		return status.Status
	}
	return 0
}

// isUnknownToPeer reports whether a request failed because the peer does not accept this host's key.
func isUnknownToPeer(err error) bool {
	return lanStatus(err) == http.StatusUnauthorized || errors.Is(err, lan.ErrNotInUse)
}

// isUnsupported reports whether a request failed because the peer's version lacks the route.
func isUnsupported(err error) bool {
	status := lanStatus(err)
	return status == http.StatusNotFound || status == http.StatusMethodNotAllowed || status == http.StatusNotImplemented
}

func (lt *lanTransport) recordContact(ctx context.Context, p *hostdb.Peer) error {
	if p.LANFailures == 0 && !p.LANFailed && lt.isRecent(time.UnixMilli(p.SeenAt), time.Minute) {
		return nil
	}
	return lt.db.Write(ctx, func(t *hostdb.Tx) error {
		if p.LANFailures > 0 { // the peer is back
			if err := hostdb.RetryPeer(t, p.HostID); err != nil {
				return err
			}
		}
		return hostdb.RecordLANContact(t, p.HostID)
	})
}

// recordLANFailure counts consecutive requests that could not connect or timed out, and
// switches to the peer's other address if one is known.
func recordLANFailure(t *hostdb.Tx, p *hostdb.Peer, cause error) error {
	if errors.Is(cause, errLANOff) {
		return nil
	}
	if isUnknownToPeer(cause) {
		// The peer may have lost key rotations that it accepted earlier, for example in a restore.
		if err := hostdb.AnnounceAgainTo(t, p.HostID); err != nil {
			return err
		}
	}
	down := errors.Is(cause, lan.ErrUnreachable) || errors.Is(cause, context.DeadlineExceeded)
	if err := hostdb.RecordLANFailure(t, p.HostID, down); err != nil {
		return err
	}
	return hostdb.TryOtherAddr(t, p.HostID)
}

func (lt *lanTransport) probeLoop(ctx context.Context) error {
	interval := timeouts.Of(probeInterval)
	for next := time.Now().Add(interval); backoff.Sleep(ctx, time.Until(next)) == nil; {
		next = time.Now().Add(interval)
		if err := lt.probePeers(ctx); err != nil && ctx.Err() == nil {
			lt.log.Warn("checking peers on the LAN failed; will retry", "err", err)
		}
	}
	return nil
}

// probePeers checks whether unreachable peers are back, so that their mail can use the LAN
// again. It also fetches missing encryption keys.
func (lt *lanTransport) probePeers(ctx context.Context) error {
	if lt.off.Load() {
		return nil
	}
	peers, err := lt.db.ReadValue(ctx, hostdb.AllPeers)
	if err != nil {
		return err
	}
	return forEachPeer(peers, func(p *hostdb.Peer) error {
		needsProbe := p.LANFailures != 0 || p.EncKey.IsZero()
		if p.Addr == "" || !needsProbe {
			return nil
		}
		probeCtx, cancel := context.WithTimeout(ctx, timeouts.Of(probeTimeout)) // a peer may also respond very slowly
		defer cancel()
		st, err := lt.client.Status(probeCtx, p.Addr)
		if err != nil || st.HostPubkey != p.Key {
			return ctx.Err()
		}
		if p.EncKey.IsZero() {
			if _, err := lt.fetchEncKey(probeCtx, p); err != nil {
				lt.log.Info("cannot fetch the peer's encryption key", "peer", p.Name, "err", err)
			}
		}
		return lt.recordContact(ctx, p)
	})
}

// canReach reports whether the LAN is on and the peer is not known to be down on it.
func (lt *lanTransport) canReach(p *hostdb.Peer) bool { return !lt.off.Load() && !p.LANDown() }
