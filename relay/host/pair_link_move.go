package host

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// How a command waits for the daemon to finish a move. The daemon's pass at the old URL may
// have to time out first.
const (
	daemonMoveTimeout = 3 * infoTimeout
	daemonMovePoll    = 50 * time.Millisecond
)

// followLink handles a link that names this host's relay at another URL. The host moves there
// only if the current URL fails.
func (h *Host) followLink(ctx context.Context, current *hostdb.Relay, url string) error {
	failure := h.checkCurrentURL(ctx, current)
	switch {
	case h.relayURL() != current.URL: // the check has followed an announcement
		return h.awaitMove(ctx)
	case errors.Is(failure, ErrAwaitingApproval):
		return failure
	case !errors.Is(failure, ErrRelayUnusable) && !errors.Is(failure, ErrNotEnrolled):
		return failure // nil, or a local failure
	}
	if err := h.checkLinkKey(ctx, url, current.Key.Fingerprint()); err != nil {
		return err
	}
	s := &session{env: h.env, transport: h.relay, url: current.URL, relayKey: current.Key, hostKey: h.self.Keyring().Key}
	proof, err := s.checkNewURL(ctx, newURL{url: url, prove: s.proveLinkURL, mayEnrol: true})
	if refusal, ok := errors.AsType[*relayError](err); ok && refusal.state == hostdb.RelayPending && refusal.reason != wire.ReasonBadInvite {
		return fmt.Errorf("%w: %w", ErrNotEnrolled, ErrAwaitingApproval)
	}
	if err != nil {
		return fmt.Errorf("%w; this host did not switch to the link's URL, %s: %w; if the relay has moved, ask its operator to check and announce the new URL, and for a new link", failure, url, err)
	}
	_, ticked, err := h.loadMove(ctx)
	if err == nil && ticked == "" { // finishMove moves only the state of the relay in use
		err = h.relay.handleRelayChange(ctx)
	}
	if err != nil {
		return err
	}
	if err := s.saveProvedMove(ctx, hostdb.Move{From: current.URL, To: url, TriedAt: h.now().UnixMilli()}, proof); err != nil {
		return err
	}
	if h.opts.RelayURL != "" {
		return fmt.Errorf("%w; the relay has moved: change MBX_RELAY_URL to %s, restart the daemon if it is running, and use the link again", failure, url)
	}
	if err := h.saveRelayURL(url); err != nil {
		return err
	}
	return h.awaitMove(ctx)
}

// checkCurrentURL returns nil if this host can exchange mail at its relay's URL. Its errors
// are those of connectNow.
func (h *Host) checkCurrentURL(ctx context.Context, current *hostdb.Relay) error {
	s, err := h.relay.connectNow(ctx)
	if err != nil {
		return err
	}
	err = s.checkSigned(ctx) // a session can open without any POST
	status, responded := errors.AsType[*client.StatusError](err)
	relayIsBusy := responded && status.Status == http.StatusServiceUnavailable && status.Code != ""
	if err == nil || relayIsBusy {
		return nil
	}
	return fmt.Errorf("%w at %s: %w", ErrRelayUnusable, current.URL, err)
}

// proveLinkURL fetches the relay's statement of its URL, and refuses one that is out of date. A
// link has no date, so only a new announcement brings a host back to a URL that it has left.
func (s *session) proveLinkURL(ctx context.Context, c *client.Client) (wire.Move, error) {
	proof, err := c.ProveURL(ctx, s.relayKey)
	if err != nil {
		return proof, err
	}
	if proof.URL, err = ParseRelayURL(proof.URL); err != nil { // a public URL need not be canonical
		return proof, fmt.Errorf("the relay's public URL is %w", err)
	}
	return proof, s.db.Read(ctx, func(t *hostdb.Tx) error {
		newest, errFact := hostdb.Fact(t, s.newestMoveFact())
		begun, errMove := hostdb.LoadMove(t)
		there, errRelay := hostdb.LoadRelay(t, proof.URL)
		if err := errors.Join(errFact, errMove, errRelay); err != nil {
			return err
		}
		at := wire.FormatTime(proof.At)
		if proof.IsAnnounced() && at < newest {
			return errOldAnnouncement
		}
		isNew := proof.IsAnnounced() && at > newest
		resumes := begun.From == s.url && begun.To == proof.URL && begun.Problem == ""
		if !there.Key.IsZero() && !isNew && !resumes {
			return errors.New("it is a former URL of the relay")
		}
		return nil
	})
}

// awaitMove returns once this host's state is stored under the URL that it has switched to. A
// session that opened there earlier would start afresh.
func (h *Host) awaitMove(ctx context.Context) error {
	for end := time.Now().Add(timeouts.Of(daemonMoveTimeout)); time.Now().Before(end); {
		if done, err := h.tryFinishMove(ctx); done || err != nil {
			return err
		}
		if err := backoff.Sleep(ctx, daemonMovePoll); err != nil {
			return err
		}
	}
	return fmt.Errorf("%w: the daemon has not switched to %s: change MBX_RELAY_URL if it is set for the daemon, restart the daemon, and use the link again", ErrRelayUnusable, h.relayURL())
}

// tryFinishMove is finishMove for a command. It leaves the work to a running daemon, which may
// be in the middle of a pass.
func (h *Host) tryFinishMove(ctx context.Context) (done bool, err error) {
	if _, unfinished, err := h.unfinishedMove(ctx); !unfinished {
		return err == nil, err
	}
	if runs, err := hostdir.DaemonRuns(h.opts.Home); runs || err != nil {
		return false, err
	}
	h.tickMu.Lock()
	defer h.tickMu.Unlock()
	return true, h.relay.finishMove(ctx)
}
