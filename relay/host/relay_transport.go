package host

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/pace"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// relayTransport exchanges mail with the relay. It holds the state that outlives a session.
// Safe for concurrent use: each subject's type says what guards it, and which goroutines use it.
type relayTransport struct {
	*env
	host   *Host         // stores what is received
	budget *pace.Budget  // of pushes
	inputs sessionInputs // at the start of the last pass; only a dispatcher that holds Host.tickMu uses it

	sessions    *sessionHolder
	clients     clientCache
	tokens      *tokenFetcher
	backoff     relayBackoff
	peers       peerSchedule
	streams     streamState
	unacked     postponedAcks
	republishes republishLimit

	turnTimeout time.Duration // the constant of that name; tests change it

	// receiving allows one reader of the relay's queue at a time. It is held during requests, so
	// a mutex would stop the clock of testing/synctest.
	receiving *semaphore.Weighted

	// unreachable is set if the last pass could not reach the relay. The dispatcher then gives
	// mail straight to its peers' jobs. A pass in which only a push failed does not set it.
	unreachable atomic.Bool

	triedEnrolment atomic.Bool // this process has sent an enrolment request
	leaving        atomic.Bool // this process has called Leave

	jobs     jobWatch
	jobProof atomic.Pointer[wire.InviteProof] // with which this host enrols, if it is a job

	// Only one function uses each of these.
	triedRelay atomic.Bool                    // openSession has been called in this process
	resentAt   atomic.Int64                   // when resendAfterOutage last resent in this process, or 0
	offered    atomic.Pointer[string]         // what syncOffers last published
	challenge  atomic.Pointer[enrolChallenge] // kept by sendEnrolment after a rate limit
	drained    atomic.Pointer[time.Time]      // when this process last read the relay's queue to its end, or zero; never nil
	logged     atomic.Pointer[string]         // the URL, state and cause that logState reported last
}

func newRelayTransport(h *Host) *relayTransport {
	source := account.NewSource(account.SourceOptions{Home: h.opts.Home, Command: h.opts.TokenCommand, File: h.opts.TokenFile, Now: h.now})
	rt := &relayTransport{
		env: h.env, host: h, tokens: &tokenFetcher{Source: source}, budget: pace.New(pace.DefaultRelayLimit),
		sessions: newSessionHolder(), turnTimeout: turnTimeout, receiving: semaphore.NewWeighted(1),
	}
	rt.drained.Store(&time.Time{})
	return rt
}

func (rt *relayTransport) close() {
	rt.tokens.Close()
	rt.clients.close()
}

func (rt *relayTransport) clientFor(url string) (*client.Client, error) {
	return rt.clients.get(url, client.Options{Now: rt.now, Transport: rt.opts.Transport, Version: rt.opts.Version})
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

func (rt *relayTransport) loadInputs(t *hostdb.Tx) (in sessionInputs, err error) {
	in.url, in.hostKey = rt.relayURL(), rt.self.PublicKey()
	in.SessionInputs, err = hostdb.LoadSessionInputs(t, in.url)
	return in, err
}

func (rt *relayTransport) setInputs(in sessionInputs) {
	if in.url != rt.inputs.url {
		rt.backoff.each((*client.Backoff).Reset)
	}
	if in.supersedes(rt.inputs) {
		rt.sessions.markStale()
	} else if in.Groups != rt.inputs.Groups {
		rt.requestPeerSync()
	}
	rt.inputs = in
}

// requestPeerSync makes the next exchange with the relay update the pairings, peers' keys, sender list
// and groups. That reuses the open session, unless the relay's info may have changed since it was fetched.
func (rt *relayTransport) requestPeerSync() {
	s := rt.sessions.current()
	if !rt.hasCurrentInfo(s) {
		rt.sessions.markStale()
		return
	}
	rt.sessions.markPeerSyncDue()
}

// isFresh reports whether s is recent and still valid, so that a pass need not open another.
func (rt *relayTransport) isFresh(s *session) bool {
	if !rt.isUsable(s) || s.pairing || rt.jobs.isAsked() {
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

// isRecent reports whether at is in the past, by less than limit. A time in the future is not
// recent, because it means that the clock was set back.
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
	r, err := rt.db.Load(ctx, hostdb.LoadRelay, url)
	if err != nil {
		return err
	}
	if isStateStored(r, state, failure, rt.now()) {
		return nil
	}
	return rt.db.Write(ctx, func(t *hostdb.Tx) error {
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
	previous := rt.logged.Swap(&current)
	switch {
	case previous != nil && *previous == current:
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
	return max(refusalBackoff(times), client.MaxRetryAfter+rateLimitJitter)
}

// clientCache keeps the client of the relay that was used last, so that sessions share its
// connections. Passes and commands use it, and mu guards its fields.
type clientCache struct {
	mu     sync.Mutex
	client *client.Client
	url    string
}

// get returns the client for url. It closes any client for another URL.
func (cc *clientCache) get(url string, opts client.Options) (*client.Client, error) {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	if cc.client != nil && cc.url == url {
		return cc.client, nil
	}
	c, err := client.New(url, opts)
	if err != nil {
		return nil, err
	}
	if cc.client != nil {
		cc.client.Close()
	}
	cc.client, cc.url = c, url
	return c, nil
}

func (cc *clientCache) close() {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	if cc.client != nil {
		cc.client.Close()
	}
}
