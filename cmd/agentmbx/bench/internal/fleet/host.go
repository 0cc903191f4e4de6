package fleet

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A daemon's schedule. TestHostsMakeTheRequestsOfDaemons fails if it is out of date.
const (
	// PollWait is the length of a long poll.
	PollWait = 21 * time.Second

	probeWait          = 10 * time.Second
	maxStream          = 4 * time.Minute
	lookupInterval     = time.Minute
	watchedInterval    = time.Hour // between lookups while the polls report changes
	sessionLife        = 10 * time.Minute
	retryPause         = 2 * time.Second
	receiptDelay       = 500 * time.Millisecond
	receiptAckDelay    = 10 * time.Second
	maxUnackedReceipts = 20
	unnoticedRestore   = 10 * time.Minute // mail that was sent this long before an outage is resent
	replayAtOnce       = 25 * time.Hour
	replaySpread       = 55 * time.Minute
	receiptLife        = 14 * day
)

// host is an imitated daemon. Like a real one, it has a loop that pushes and one that polls.
type host struct {
	identity
	fleet        *Fleet
	caller       client.Caller
	peers        []*host
	isIntroducer bool
	api          *client.Client
	wake, opened chan struct{}       // signal pushLoop and pollLoop
	receiving    *semaphore.Weighted // held by the loop that reads the queue

	openBackoff, pullBackoff, pushBackoff client.Backoff

	// Only the holder of receiving uses these.
	stream stream
	pacer  client.PollPacer

	// Only pushLoop uses these.
	epoch, publishedIn    string
	startID               string
	lookedUp              time.Time
	listIAT               time.Time // of the sender list
	connectedAt, servedAt int64     // values of Fleet.starts

	mu       sync.Mutex // guards the fields below
	session  *session   // nil after a failure
	failedAt time.Time  // when the first outage since the last resend began
	reopenAt time.Time  // when the session is replaced
	cursor   cursor
	tags     peerTags
	outbox
}

// peerTags are the relay's tags in the last lookup and the last poll.
type peerTags struct {
	lookup, poll string
	confirmed    time.Time // when they were last equal, less some jitter
}

// session is the result of an info request.
type session struct {
	client.Info
	starts int64 // Fleet.starts when it was opened
}

func newHost(f *Fleet, id identity) (*host, error) {
	key, err := wire.ParsePrivateKey(id.Seed)
	return &host{
		identity: id, fleet: f, caller: client.Caller{Host: id.Name, Key: key},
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
	if h.api, err = client.New(url, client.Options{Transport: countingTransport{h.fleet, transport}, Version: "0.13.0"}); err != nil {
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
func (h *host) dropSession(s *session, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.session != s {
		return
	}
	h.session, h.tags.poll = nil, ""
	harmless := client.CauseOf(err).Declined
	if h.failedAt.IsZero() && !harmless {
		h.failedAt = time.Now()
	}
}

// keepsSession reports whether the long poll continues after err.
func (h *host) keepsSession(err error) bool { return client.CauseOf(err).Busy }

func (h *host) pushLoop(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		h.openBackoff.Wait(ctx)
		if h.currentSession() == nil {
			h.pullBackoff.Wait(ctx)
		}
		s, err := h.runPass(ctx)
		if err != nil {
			if !h.keepsSession(err) {
				h.dropSession(s, err)
			}
			h.openBackoff.Fail(client.CauseOf(err))
			continue
		}
		h.openBackoff.Reset()
		untilPush := h.untilReceiptsDue()
		if h.pushBackoff.WasBusy() { // the refused items are still due
			untilPush = h.pushBackoff.Remaining()
		}
		timer.Reset(min(h.untilReopening(), h.untilLookup(), untilPush, h.untilAckDue()))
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
		opened, err := h.openSession(ctx)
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
	h.lookUpPeers(ctx, s)
	pushed, err := h.pushAll(ctx, s)
	if err != nil {
		return s, err
	}
	if pushed && h.servedAt != s.starts {
		h.servedAt = s.starts
		h.fleet.served.Add(1)
	}
	return s, h.ackIfDue(ctx)
}

// pushAll pushes what is due, unless the relay is too busy.
func (h *host) pushAll(ctx context.Context, s *session) (pushed bool, err error) {
	if h.pushBackoff.Remaining() > 0 {
		return false, nil
	}
	if err = h.pushLists(ctx); err == nil {
		err = h.pushMail(ctx, s)
	}
	if h.keepsSession(err) {
		h.pushBackoff.Fail(client.CauseOf(err))
		return false, nil
	}
	return err == nil, err
}

func (h *host) openSession(ctx context.Context) (*session, error) {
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
	restarted := h.epoch != "" && h.startID != info.StartID
	h.startID = info.StartID
	if h.epoch == "" { // behave as if the daemon had started long ago
		h.epoch, h.publishedIn, h.listIAT = info.Epoch, info.Epoch, info.You.SendersIAT
		h.lookedUp = time.Now().Add(-rand.N(lookupInterval))
		life = rand.N(sessionLife)
	}
	if h.epoch != info.Epoch {
		h.epoch, h.lookedUp = info.Epoch, time.Time{}
		if hasMail := h.startOver(); hasMail { // a daemon needs a new pass for it
			return h.openSession(ctx)
		}
	}
	if h.publishedIn != h.epoch {
		if err := h.publish(ctx, s); err != nil {
			return nil, err
		}
		h.publishedIn, life = h.epoch, retryPause
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if restarted && h.failedAt.IsZero() {
		h.failedAt = time.Now().Add(-sessionLife)
	}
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

// setSession lets the long poll use s. After an outage or a restart, it also queues what the relay may have lost.
func (h *host) setSession(s *session) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.failedAt.IsZero() {
		h.resendSince(h.failedAt.Add(-unnoticedRestore))
	}
	h.session, h.failedAt = s, time.Time{}
	signal(h.opened)
}

// publish sends the records that a restored relay may lack, after any mail.
func (h *host) publish(ctx context.Context, s *session) error {
	if h.hasMail() {
		if err := h.pushMail(ctx, s); err != nil {
			return err
		}
	}
	chain, _, err := h.api.Rotations(ctx, h.caller, h.Former[:1])
	if err != nil {
		return err
	}
	ad, sig := h.encAd(h.caller.Key, time.Now())
	if err := h.api.PublishEncAd(ctx, h.caller, ad, sig); err != nil {
		return err
	}
	if len(chain) < len(h.Rotations) {
		if err := h.api.PublishRotations(ctx, h.caller, h.Rotations); err != nil {
			return err
		}
		_, _ = h.api.LookUpPeers(ctx, h.caller, h.Former, nil) // a daemon only logs a failure of this and the next
	}
	_ = h.api.PublishEncKeyV1(ctx, h.caller, h.Enc, h.caller.Key.Sign(wire.EncKeyV1Payload(h.Name, h.Enc)))
	h.lookUpPeers(ctx, s)
	if !h.listIAT.IsZero() && h.listIAT.Equal(s.You.SendersIAT) {
		return nil
	}
	keys, _ := h.peerKeys()
	h.listIAT = time.Now().Truncate(time.Millisecond)
	list, sig := wire.MakeSenderList(h.caller.Key, keys, h.listIAT)
	return h.api.PublishSenders(ctx, h.caller, list, sig)
}

func (h *host) peerKeys() (keys, former []wire.PublicKey) {
	for _, p := range h.peers {
		keys, former = append(keys, p.Key), append(former, p.Former...)
	}
	return keys, former
}

func (h *host) untilLookup() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	unconfirmed := max(time.Until(h.lookedUp.Add(lookupInterval)), time.Until(h.tags.confirmed.Add(lookupInterval)))
	return min(unconfirmed, time.Until(h.lookedUp.Add(watchedInterval)))
}

// lookUpPeers asks for rotations and revocations if that is due. A failure does not hold up mail.
func (h *host) lookUpPeers(ctx context.Context, s *session) {
	if h.untilLookup() > 0 {
		return
	}
	h.lookedUp = time.Now()
	keys, former := h.peerKeys()
	got, _ := h.api.WatchPeers(ctx, h.caller, keys, former) // a failure leaves no tag, so the lookup is repeated
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tags.lookup, h.tags.confirmed = got.PeersTag, time.Time{}
}
