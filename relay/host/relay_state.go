package host

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// States of the relay after its last pass.
const (
	relayOK          = "ok"
	relayV1          = "ok-v1"               // a relay of before v2
	relayDown        = "unreachable"         // no connection, or no answer in time
	relayBadAnswer   = "bad-answer"          // an answer that the protocol does not allow
	relayUnavailable = "unavailable"         // an error status
	relayMismatch    = "key-mismatch"        // it shows another key than the pinned one
	relayEnrolFailed = "enrol-failed"        // it does not take this host
	relaySkew        = "clock-skew"          // its clock and ours are too far apart
	relayRefused     = "refused-after-enrol" // it took this host and then did not know it
	relayFull        = "quarantine-full"     // nothing more is received until a person has looked

	relayRotationLimit = "rotation-limit"   // this host rotated its key too often
	relayPending       = "pending-approval" // the relay's operator has not approved this host yet

	// Of a hosted relay, which takes a host by an account's token.
	relayNoToken = "no-token"         // there is none to show
	relayOver    = "session-over"     // the token that it took has ended
	relayDenied  = "denied"           // its deny list names this host
	relayKeyless = "keys-unavailable" // it can't check tokens now
)

// relayRow is what is known of a relay.
type relayRow struct {
	url              string
	key              wire.PublicKey // pinned; zero for none
	pinSource        string         // owner or first-use
	expected         string         // the only fingerprint that may be pinned
	served           string         // fingerprint of another key it showed
	epoch            string
	position, acked  int64
	v1Cursor         int64
	enrolled         string
	adAt             int64
	adFor            string
	sendersFor       string
	sendersIAT       int64
	state, detail    string
	cause            cause // stored in the table facts
	stateAt, okAt    int64
	holdUntil, holds int64
}

// loadRelay reads what is known of a relay; for a new one, nothing.
func loadRelay(t *tx, url string) (*relayRow, error) {
	r := &relayRow{url: url}
	_, err := t.get(`SELECT key, pin_source, expected, served, epoch, position, acked, v1_cursor, enrolled, ad_at, ad_for,
		senders_for, senders_iat, state, detail, state_at, ok_at, hold_until, holds,
		coalesce((SELECT value FROM facts WHERE name = 'cause ' || url), '') FROM relays WHERE url = ?`, []any{url},
		keyColumn(r.key[:]), &r.pinSource, &r.expected, &r.served, &r.epoch, &r.position, &r.acked, &r.v1Cursor, &r.enrolled, &r.adAt, &r.adFor,
		&r.sendersFor, &r.sendersIAT, &r.state, &r.detail, &r.stateAt, &r.okAt, &r.holdUntil, &r.holds, &r.cause)
	return r, err
}

// ensureRelay is like loadRelay, but first creates the row if it does not exist.
func ensureRelay(t *tx, url string) (*relayRow, error) {
	if err := t.exec("INSERT INTO relays (url) VALUES (?) ON CONFLICT DO NOTHING", url); err != nil {
		return nil, err
	}
	return loadRelay(t, url)
}

// relayURL is the relay in use, "" for none.
func (e *env) relayURL() string { return e.self.currentConfig().relayURL(e.opts.RelayURL) }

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
	return relayclient.Caller{Host: e.self.name(), Key: e.self.keyring().key}
}

// recordState records how the last pass went. A state that stays is written only
// now and then: a pass every two seconds should not cost a write each.
func (rt *relayTransport) recordState(ctx context.Context, url, state string, failure *relayError) error {
	if failure == nil {
		failure = &relayError{}
	}
	r, err := lookUp(ctx, rt.db, loadRelay, url)
	if err != nil {
		return err
	}
	ok := worked(state)
	now := rt.now()
	if r.state == state && r.detail == failure.detail && r.cause == failure.cause && !failure.hold && failure.wait == 0 && r.holdUntil == 0 && (!ok || r.holds == 0 && 0 <= now.UnixMilli()-r.okAt && now.UnixMilli()-r.okAt < 30_000) {
		return nil
	}
	return rt.db.write(ctx, func(t *tx) error {
		r, err := ensureRelay(t, url)
		if err != nil {
			return err
		}
		stateAt, okAt, until, holds := r.stateAt, r.okAt, int64(0), r.holds
		if r.state != state {
			stateAt = t.now
		}
		if ok {
			okAt, holds = t.now, 0 // nothing else ends a row of refusals
		}
		if failure.wait > 0 {
			until = t.now + failure.wait.Milliseconds()
		}
		if failure.hold {
			holds = r.holds + 1
			until = t.now + refusalBackoff(holds).Milliseconds()
		}
		if r.cause != failure.cause {
			if err := setFact(t, "cause "+url, string(failure.cause)); err != nil {
				return err
			}
		}
		return t.exec("UPDATE relays SET state = ?, detail = ?, state_at = ?, ok_at = ?, hold_until = ?, holds = ? WHERE url = ?",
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
