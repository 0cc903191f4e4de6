package host

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// eagerPairing is how long a daemon asks about a new link at every tick. Afterwards it asks
// once per hostdb.SessionCheckInterval.
const eagerPairing = 10 * time.Minute

var errForgedPairing = errors.New("the relay passed on a pairing message that was not made with the link")

// syncPairings exchanges the messages of unfinished pairings with the relay. A failure must not
// hold up mail, so it is only logged and stored for doctor.
func (s *session) syncPairings(ctx context.Context) error {
	p, err := hostdb.ReadValue(ctx, s.db, hostdb.LoadPairings)
	if err != nil || len(p.Offers)+len(p.Joins) == 0 {
		return err
	}
	now := s.now().UnixMilli()
	for _, o := range p.Offers {
		if o.IsOpen(now) && now-o.Saved < eagerPairing.Milliseconds() {
			s.pairing = true
		}
	}
	failure := s.syncOffers(ctx, p)
	for _, join := range p.Joins {
		s.pairing = s.pairing || now-join.Saved < eagerPairing.Milliseconds()
		if !errors.Is(failure, relayclient.ErrUnreachable) {
			failure = cmp.Or(s.syncJoin(ctx, join), failure)
		}
	}
	problem := ""
	if failure != nil {
		problem = display.Line(failure.Error())
	}
	if problem == p.Problem || ctx.Err() != nil {
		return ctx.Err()
	}
	if failure != nil {
		s.log.Warn("pairing through the relay is delayed; will retry", "relay", s.url, "err", failure)
	}
	return s.changePairings(ctx, func(_ *tx, p *hostdb.Pairings) error {
		p.Problem = problem
		return nil
	})
}

// admitNewPeers follows any rotation that a new peer has made since it wrote its key into a
// link or a request, and lets it send mail through the relay.
func (s *session) admitNewPeers(ctx context.Context) error {
	if err := s.lookUpRotations(ctx, true); err != nil {
		return err
	}
	return s.publishSenderList(ctx)
}

func (e *env) changePairings(ctx context.Context, change func(*tx, *hostdb.Pairings) error) error {
	return e.db.Write(ctx, func(t *tx) error {
		return hostdb.ChangePairings(t, func(p *hostdb.Pairings) error { return change(t, p) })
	})
}

func (h *Host) pairLinkOf(l *wire.LinkHost) hostdb.PairLink {
	key := wire.LinkKey{Key: h.pairingKey(l.Token()), Host: l.Name, HostKey: l.Key}
	return hostdb.PairLink{LinkKey: key, Saved: h.now().UnixMilli(), Expires: l.Expires.UnixMilli()}
}

// checkLinkedPeer reports whether a host is already paired, possibly under a later key. It
// returns ErrTaken if the name or key belongs to another host.
func (h *Host) checkLinkedPeer(t *tx, name string, key wire.PublicKey) (paired bool, err error) {
	p, err := hostdb.PeerWithKey(t, key)
	if err != nil {
		return false, err
	}
	if p != nil && p.HostID == wire.FoldName(name) {
		return true, nil
	}
	_, err = h.checkPairable(t, wire.FoldName(name), key)
	return false, err
}
