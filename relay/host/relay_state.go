package host

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
)

// relayURL returns the URL of the relay in use, or "" if there is none.
func (e *env) relayURL() string { return e.self.Config().RelayURL(e.opts.RelayURL) }

// clientFor is the client for a relay, kept from call to call.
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

// relayCaller is who signs this host's calls to a relay.
func (e *env) relayCaller() relayclient.Caller {
	return relayclient.Caller{Host: e.self.Name(), Key: e.self.Keyring().Key}
}

// recordState records how the last pass went. A state that stays is written only
// now and then: a pass every two seconds should not cost a write each.
func (rt *relayTransport) recordState(ctx context.Context, url, state string, failure *relayError) error {
	if failure == nil {
		failure = &relayError{}
	}
	r, err := hostdb.Load(ctx, rt.db, hostdb.LoadRelay, url)
	if err != nil {
		return err
	}
	ok := hostdb.IsWorking(state)
	now := rt.now()
	if r.State == state && r.Detail == failure.detail && r.Cause == failure.cause && !failure.hold && failure.wait == 0 && r.HoldUntil == 0 && (!ok || r.Holds == 0 && 0 <= now.UnixMilli()-r.OKAt && now.UnixMilli()-r.OKAt < 30_000) {
		return nil
	}
	return rt.db.Write(ctx, func(t *tx) error {
		r, err := hostdb.EnsureRelay(t, url)
		if err != nil {
			return err
		}
		stateAt, okAt, until, holds := r.StateAt, r.OKAt, int64(0), r.Holds
		if r.State != state {
			stateAt = t.Now
		}
		if ok {
			okAt, holds = t.Now, 0 // nothing else ends a row of refusals
		}
		if failure.wait > 0 {
			until = t.Now + failure.wait.Milliseconds()
		}
		if failure.hold {
			holds = r.Holds + 1
			until = t.Now + refusalBackoff(holds).Milliseconds()
		}
		if r.Cause != failure.cause {
			if err := hostdb.SetFact(t, "cause "+url, string(failure.cause)); err != nil {
				return err
			}
		}
		return t.Exec("UPDATE relays SET state = ?, detail = ?, state_at = ?, ok_at = ?, hold_until = ?, holds = ? WHERE url = ?",
			state, display.Line(failure.detail), stateAt, okAt, until, holds, url)
	})
}

// refusalBackoff is the wait after a relay has refused this host so many times: 60 s,
// doubling to an hour.
func refusalBackoff(times int64) time.Duration {
	return backoff.Double(time.Minute, time.Hour, times-1)
}

// ParseRelayURL checks a relay's URL and returns it in its one spelling. Its
// error repeats nothing of s.
func ParseRelayURL(s string) (string, error) { return relayclient.ParseURL(s) }

// RelayURL is the relay in use, that of Options or else of the configuration;
// "" for none.
func (h *Host) RelayURL() string { return h.relayURL() }
