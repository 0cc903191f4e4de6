package host

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/pace"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/internal/retry"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// relayTransport exchanges mail with the relay. It holds the state that outlives a session.
// Safe for concurrent use.
type relayTransport struct {
	*env
	host   *Host // stores what is received
	tokens *account.Source
	budget *pace.Budget  // of pushes
	opened chan struct{} // signals pollLoop that there is a session
	inputs sessionInputs // at the start of the last pass; only a dispatcher that holds Host.tickMu uses it

	backoff relayBackoff
	peers   peerSchedule
	streams streamState // only the holder of receiving uses it

	turnTimeout time.Duration // the constant of that name; tests change it

	waitForToken atomic.Bool // use onceTokenTimeout
	triedRelay   atomic.Bool // this process has tried to open a session

	// receiving allows one reader of the relay's queue at a time. It is held during requests, so
	// a mutex would stop the clock of testing/synctest.
	receiving *semaphore.Weighted

	// unreachable is set if the last pass could not reach the relay. The dispatcher then gives
	// mail straight to its peers' jobs. A pass in which only a push failed does not set it.
	unreachable atomic.Bool

	doubts   atomic.Uint64 // counts the reasons to ask for the relay's info again; see hasCurrentInfo
	unacked  atomic.Int64  // receipts that are stored and wait for a later ack
	resentAt atomic.Int64  // when this process last resent after an outage, or 0

	offered   atomic.Pointer[string]         // what syncOffers last published
	challenge atomic.Pointer[enrolChallenge] // of an enrolment that was rate-limited

	mu          sync.Mutex // guards the fields below
	client      *relayclient.Client
	clientURL   string
	session     *session  // the session that was opened last
	lastOpened  *session  // the same, but never reset after a failure
	republished time.Time // when the relay was last found without this host's encryption key
	logged      string    // the URL, state and cause that logState reported last
	drained     time.Time // when the relay's queue was last read to its end
}

func newRelayTransport(h *Host) *relayTransport {
	tokens := account.NewSource(account.SourceOptions{Home: h.opts.Home, Command: h.opts.TokenCommand, File: h.opts.TokenFile, Now: h.now})
	return &relayTransport{
		env: h.env, host: h, tokens: tokens, budget: pace.New(pace.DefaultRelayLimit),
		opened: make(chan struct{}, 1), turnTimeout: turnTimeout, receiving: semaphore.NewWeighted(1),
	}
}

func (rt *relayTransport) close() {
	rt.tokens.Close()
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.client != nil {
		rt.client.Close()
	}
}

func (rt *relayTransport) clientFor(url string) (*relayclient.Client, error) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.client != nil && rt.clientURL == url {
		return rt.client, nil
	}
	c, err := relayclient.New(url, relayclient.Options{Now: rt.now, Transport: rt.opts.Transport})
	if err != nil {
		return nil, err
	}
	if rt.client != nil {
		rt.client.Close()
	}
	rt.client, rt.clientURL = c, url
	return c, nil
}

func (rt *relayTransport) setSession(s *session) {
	rt.mu.Lock()
	rt.session, rt.lastOpened = s, cmp.Or(s, rt.lastOpened)
	rt.mu.Unlock()
	if s.usesLongPoll() {
		select {
		case rt.opened <- struct{}{}:
		default:
		}
	}
}

// sessionInputs is the local state that openSession acts on. After a change, the open session is stale.
type sessionInputs struct {
	hostdb.SessionInputs
	url     string
	hostKey wire.PublicKey
}

// supersedes reports whether a session that was opened with the earlier inputs is stale. The
// relay's return to a working state is the result of opening one, and groups need no new info.
func (in sessionInputs) supersedes(earlier sessionInputs) bool {
	if hostdb.IsWorking(in.State) {
		earlier.State = in.State
	}
	earlier.Groups = in.Groups
	return in != earlier
}

func (rt *relayTransport) loadInputs(t *tx) (in sessionInputs, err error) {
	in.url, in.hostKey = rt.relayURL(), rt.self.PublicKey()
	in.SessionInputs, err = hostdb.LoadSessionInputs(t, in.url)
	return in, err
}

func (rt *relayTransport) setInputs(in sessionInputs) {
	if in.url != rt.inputs.url {
		rt.backoff.each((*retry.Backoff).Reset)
	}
	if in.supersedes(rt.inputs) {
		rt.markSessionStale()
	} else if in.Groups != rt.inputs.Groups {
		rt.requestPeerSync()
	}
	rt.inputs = in
}

// requestPeerSync makes the next pass continue the session, or open one if its info is not current.
func (rt *relayTransport) requestPeerSync() {
	s := rt.currentSession()
	if !rt.hasCurrentInfo(s) {
		rt.markSessionStale()
		return
	}
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.session != nil {
		due := *rt.session
		due.continued = time.Time{}
		rt.session = &due
	}
}

func (rt *relayTransport) currentSession() *session {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	return rt.session
}

// markSessionStale makes the next tick open a new session.
func (rt *relayTransport) markSessionStale() {
	rt.doubts.Add(1)
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.session != nil {
		s := *rt.session
		s.opened = time.Time{}
		rt.session = &s
	}
}

// dropSession discards a failed session, unless one with another URL, epoch or key has replaced it.
func (rt *relayTransport) dropSession(s *session) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.session != nil && rt.session.epoch == s.epoch && rt.session.url == s.url && rt.session.hostKey.Public() == s.hostKey.Public() {
		rt.session = nil
	}
}

// isFresh reports whether s is recent and still valid, so that a pass need not open another.
func (rt *relayTransport) isFresh(s *session) bool {
	if !rt.isUsable(s) || s.pairing {
		return false
	}
	if rt.hasCurrentInfo(s) {
		return rt.isRecent(s.continued, hostdb.SessionCheckInterval)
	}
	return rt.isRecent(s.opened, hostdb.SessionCheckInterval)
}

// isUsable reports whether s, which may be nil, has the current URL, key and token.
func (rt *relayTransport) isUsable(s *session) bool {
	return s != nil && !s.v1 && s.url == rt.relayURL() && s.hostKey.Public() == rt.self.PublicKey() && !s.isRenewalDue()
}

// isRecent reports whether at is in the past, by less than limit.
func (e *env) isRecent(at time.Time, limit time.Duration) bool {
	age := e.now().Sub(at)
	return 0 <= age && age < limit
}

func (s *session) isRenewalDue() bool { return !s.renewAt.IsZero() && !s.now().Before(s.renewAt) }

// recordState stores the outcome of the last pass. It rewrites an unchanged state only
// occasionally, to avoid a write every two seconds.
func (rt *relayTransport) recordState(ctx context.Context, url, state string, failure *relayError) error {
	if failure == errKeyRotated || failure == errLeft {
		return nil
	}
	if failure == nil {
		failure = &relayError{}
	} else if failure.mayHideRestore() {
		if err := rt.recordOutage(ctx, url); err != nil {
			return err
		}
	}
	rt.logState(ctx, url, state, failure)
	r, err := hostdb.Load(ctx, rt.db, hostdb.LoadRelay, url)
	if err != nil {
		return err
	}
	if isStateStored(r, state, failure, rt.now()) {
		return nil
	}
	return rt.db.Write(ctx, func(t *tx) error {
		r, err := hostdb.EnsureRelay(t, url)
		if err != nil {
			return err
		}
		if r.State != state {
			r.StateAt = t.Now
		}
		r.State, r.Detail, r.Cause, r.HoldUntil = state, display.Line(failure.detail), failure.cause, 0
		if hostdb.IsWorking(state) {
			r.OKAt, r.Holds = t.Now, 0 // only success resets the count of refusals
		}
		if failure.wait > 0 {
			r.HoldUntil = t.Now + failure.wait.Milliseconds()
		}
		if failure.hold {
			r.Holds++
			r.HoldUntil = t.Now + max(refusalBackoff(r.Holds), failure.retry.After).Milliseconds()
		}
		return r.SaveState(t)
	})
}

// logState makes a daemon log each change of the relay's state. It does not compare with the
// stored state, which commands change too.
func (rt *relayTransport) logState(ctx context.Context, url, state string, failure *relayError) {
	if !rt.isDaemon.Load() {
		return
	}
	current := url + " " + state + " " + string(failure.cause)
	rt.mu.Lock()
	previous := rt.logged
	rt.logged = current
	rt.mu.Unlock()
	switch {
	case current == previous:
	case hostdb.IsWorking(state):
		rt.log.Info("connected to the relay", "relay", url, "state", state)
	case state == hostdb.RelaySessionExpired:
		rt.log.Info("the relay session has expired; renewing it", "relay", url, "state", state)
	default:
		rt.log.Warn("cannot use the relay; will retry: see agentmbx doctor", "relay", url, "state", state, "err", display.Line(rt.explainFailure(ctx, url, failure)))
	}
}

// successInterval is how often a relay's unchanged working state is stored again.
const successInterval = time.Minute

// isStateStored reports whether r already has the outcome of a pass.
func isStateStored(r *hostdb.Relay, state string, failure *relayError, now time.Time) bool {
	if r.State != state || r.Detail != failure.detail || r.Cause != failure.cause {
		return false
	}
	if failure.hold || failure.wait != 0 || r.HoldUntil != 0 { // a backoff starts or ends
		return false
	}
	if !hostdb.IsWorking(state) {
		return true
	}
	age := now.UnixMilli() - r.OKAt
	return r.Holds == 0 && 0 <= age && age < successInterval.Milliseconds()
}

// refusalBackoff returns the delay after the given number of consecutive refusals by a
// relay. It starts at a minute and doubles up to an hour.
func refusalBackoff(times int64) time.Duration {
	return backoff.Double(time.Minute, time.Hour, times-1)
}

// longestBackoff returns the most that a host waits after any failure, given its count of refusals.
func longestBackoff(times int64) time.Duration {
	return max(refusalBackoff(times), retry.MaxRetryAfter+rateLimitJitter)
}
