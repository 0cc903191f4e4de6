package fleet

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A daemon's schedule. TestHostsMakeTheRequestsOfDaemons fails if it is out of date.
const (
	// PollWait is the length of a long poll.
	PollWait = 21 * time.Second

	lookupInterval     = time.Minute
	sessionLife        = 10 * time.Minute
	retryPause         = 2 * time.Second
	minPollGap         = 100 * time.Millisecond
	receiptDelay       = 500 * time.Millisecond
	receiptAckDelay    = 10 * time.Second
	maxUnackedReceipts = 20
	unnoticedRestore   = 10 * time.Minute // what was sent this long before an outage is resent
	replayAtOnce       = 25 * time.Hour
	replaySpread       = 55 * time.Minute
	receiptLife        = 14 * day
)

// host is an imitated daemon. Like a real one, it has a loop that pushes and one that polls.
type host struct {
	identity
	fleet        *Fleet
	caller       relayclient.Caller
	peers        []*host
	isIntroducer bool
	api          *relayclient.Client
	wake, opened chan struct{}       // signal pushLoop and pollLoop
	receiving    *semaphore.Weighted // held by the loop that reads the queue

	// Only pushLoop uses these.
	epoch, publishedIn    string
	lookedUp              time.Time
	connectedAt, servedAt int64 // values of Fleet.starts

	mu       sync.Mutex // guards the fields below
	session  *session   // nil after a failure
	failedAt time.Time  // when the present outage began
	reopenAt time.Time  // when the session is replaced
	cursor   cursor
	outbox
}

// session is the result of an info request.
type session struct {
	relayclient.Info
	starts int64 // Fleet.starts when it was opened
}

func newHost(f *Fleet, id identity) (*host, error) {
	key, err := wire.ParsePrivateKey(id.Seed)
	return &host{
		identity: id, fleet: f, caller: relayclient.Caller{Host: id.Name, Key: key},
		wake: make(chan struct{}, 1), opened: make(chan struct{}, 1), receiving: semaphore.NewWeighted(1),
		connectedAt: -1, servedAt: -1,
	}, err
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (h *host) start(ctx context.Context, url string, transport http.RoundTripper, delay time.Duration) (err error) {
	if h.api, err = relayclient.New(url, relayclient.Options{Transport: countingTransport{h.fleet, transport}}); err != nil {
		return err
	}
	h.fleet.running.Go(func() {
		if backoff.Sleep(ctx, delay) == nil {
			h.pushLoop(ctx)
		}
	})
	h.fleet.running.Go(func() { h.pollLoop(ctx) })
	return nil
}

func (h *host) currentSession() *session {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.session
}

func (h *host) untilReopening() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Until(h.reopenAt)
}

// isCutOff reports whether the relay is stopped, or has been since s was opened. s may be nil.
func (h *host) isCutOff(s *session) bool {
	restarted := s != nil && s.starts != h.fleet.starts.Load()
	return restarted || h.fleet.relayDown.Load()
}

// dropSession records a failure in s, unless another session has replaced it.
func (h *host) dropSession(s *session) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.session != s {
		return
	}
	h.session = nil
	if h.failedAt.IsZero() {
		h.failedAt = time.Now()
	}
}

func (h *host) pushLoop(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		s, err := h.runPass(ctx)
		if err != nil {
			h.dropSession(s)
			_ = backoff.Sleep(ctx, retryPause)
			continue
		}
		timer.Reset(min(h.untilReopening(), time.Until(h.lookedUp.Add(lookupInterval)), h.untilReceiptsDue(), h.untilAckDue()))
		select {
		case <-ctx.Done():
		case <-h.wake:
		case <-timer.C:
		}
	}
}

// runPass makes the requests that are due. It returns the session that it used, also after an error.
func (h *host) runPass(ctx context.Context) (s *session, err error) {
	s = h.currentSession()
	if h.isCutOff(s) {
		return s, errRelayStopped
	}
	if s == nil || h.untilReopening() <= 0 {
		opened, err := h.openSession(ctx, s == nil)
		if err != nil {
			return s, err
		}
		if s == nil && h.receiving.TryAcquire(1) {
			err = h.pull(ctx, opened, 0)
			h.receiving.Release(1)
		}
		if err != nil {
			return s, err
		}
		s = opened
		h.setSession(s)
		if h.connectedAt != s.starts {
			h.connectedAt = s.starts
			h.fleet.connected.Add(1)
		}
	}
	h.lookUpPeers(ctx)
	if err := h.pushLists(ctx); err != nil {
		return s, err
	}
	if err := h.pushMail(ctx, s); err != nil {
		return s, err
	}
	if h.servedAt != s.starts {
		h.servedAt = s.starts
		h.fleet.served.Add(1)
	}
	return s, h.ackIfDue(ctx)
}

func (h *host) openSession(ctx context.Context, afterOutage bool) (*session, error) {
	starts := h.fleet.starts.Load()
	info, err := h.api.Info(ctx, &h.caller)
	if err != nil {
		return nil, err
	}
	if info.You == nil {
		err := fmt.Errorf("the relay does not know %s", h.Name)
		h.fleet.ledger.recordFault(err)
		return nil, err
	}
	s, life := &session{Info: info, starts: starts}, sessionLife
	if afterOutage { // the daemon's stored state changes, which makes it ask again
		life = retryPause
	}
	if h.epoch == "" { // behave as if the daemon had started long ago
		h.epoch, h.publishedIn = info.Epoch, info.Epoch
		h.lookedUp = time.Now().Add(-rand.N(lookupInterval))
		life = rand.N(sessionLife)
	}
	if h.epoch != info.Epoch {
		h.epoch, h.lookedUp = info.Epoch, time.Time{}
		h.startOver()
	}
	if h.publishedIn != h.epoch {
		if err := h.publish(ctx); err != nil {
			return nil, err
		}
		h.publishedIn = h.epoch
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.reopenAt = time.Now().Add(life)
	switch h.cursor.epoch {
	case "":
		h.cursor = cursor{epoch: s.Epoch, position: s.You.AckedThrough}
	case s.Epoch:
	default:
		h.cursor = cursor{epoch: s.Epoch}
	}
	return s, nil
}

// setSession lets the long poll use s. After an outage, it also queues what the relay may have lost.
func (h *host) setSession(s *session) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.failedAt.IsZero() {
		h.resendSince(h.failedAt.Add(-unnoticedRestore))
	}
	h.session, h.failedAt = s, time.Time{}
	signal(h.opened)
}

// publish sends the records that a restored relay may lack.
func (h *host) publish(ctx context.Context) error {
	if _, _, err := h.api.Rotations(ctx, h.caller, h.Former[:1]); err != nil {
		return err
	}
	ad, sig := h.encAd(h.caller.Key, time.Now())
	if err := h.api.PublishEncAd(ctx, h.caller, ad, sig); err != nil {
		return err
	}
	if err := h.api.PublishRotations(ctx, h.caller, h.Rotations); err != nil {
		return err
	}
	// A daemon only logs a failure of these two.
	_, _ = h.api.LookUpPeers(ctx, h.caller, h.Former, nil)
	_ = h.api.PublishEncKeyV1(ctx, h.caller, h.Enc, h.caller.Key.Sign(wire.EncKeyV1Payload(h.Name, h.Enc)))
	h.lookUpPeers(ctx)
	keys, _ := h.peerKeys()
	list, sig := wire.MakeSenderList(h.caller.Key, keys, time.Now())
	return h.api.PublishSenders(ctx, h.caller, list, sig)
}

func (h *host) peerKeys() (keys, former []wire.PublicKey) {
	for _, p := range h.peers {
		keys, former = append(keys, p.Key), append(former, p.Former...)
	}
	return keys, former
}

// lookUpPeers asks for rotations and revocations if that is due. A failure does not hold up mail.
func (h *host) lookUpPeers(ctx context.Context) {
	if time.Since(h.lookedUp) < lookupInterval {
		return
	}
	h.lookedUp = time.Now()
	keys, former := h.peerKeys()
	for page := range slices.Chunk(former, relayclient.MaxFormerKeys) {
		if _, err := h.api.LookUpPeers(ctx, h.caller, keys, page); err != nil {
			return
		}
		keys = nil
	}
}
