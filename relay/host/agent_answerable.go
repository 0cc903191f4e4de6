package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// checkAnswerable returns ErrUnanswerable, with the reason, if no recipient of a sent message can
// reply to it any more. Every wait for a reply ends by this rule.
func (h *Host) checkAnswerable(t *hostdb.Tx, m SentMessage) error {
	if len(m.Local) > 0 || len(m.Routes) == 0 {
		return nil
	}
	var reason string
	for _, r := range m.Routes {
		id, r, err := currentRoute(t, m.ID, r)
		if err != nil {
			return err
		}
		noMailbox, err := hostdb.ReachedNoMailbox(t, id, wire.FoldName(r.Host))
		if err != nil {
			return err
		}
		if noMailbox || r.State == "undelivered" {
			continue
		}
		gone, err := h.explainDeadRoute(t, id, r)
		if err != nil || gone == "" {
			return err
		}
		reason = cmp.Or(reason, gone)
	}
	if reason == "" {
		return fmt.Errorf("%w: %w", ErrUnanswerable, m.Routes[0].failure())
	}
	return fmt.Errorf("%w: %s", ErrUnanswerable, reason)
}

func (r Route) failure() error {
	return fmt.Errorf("%w to %s: %s", ErrUndelivered, r.Host, cmp.Or(display.Line(r.Error), "see agentmbx sent"))
}

// explainDeadRoute returns the reason why a message can neither leave by a route nor get a reply
// through it, or "" if it can.
func (h *Host) explainDeadRoute(t *hostdb.Tx, id string, r Route) (string, error) {
	if paused, err := hostdb.IsPaused(t, wire.FoldName(r.Host)); err != nil || paused {
		return "the relay reports that " + r.Host + " was stolen, so it is paused, and mail for it stays queued: see agentmbx doctor", err
	}
	if gone, err := h.explainLostPeer(t, id, r); err != nil || gone != "" {
		return gone, err
	}
	tooLarge, err := hostdb.IsTooLargeToLeave(t, id, wire.FoldName(r.Host))
	if err != nil || !tooLarge {
		return "", err
	}
	return "the message is too large for the relay, and " + r.Host + " has no LAN address; it stays queued until you run agentmbx cancel " + id, nil
}

// explainLostPeer returns the reason why the machine to which a message went can no longer exchange
// mail with this host, or "" if it can.
func (h *Host) explainLostPeer(t *hostdb.Tx, id string, r Route) (string, error) {
	p, err := hostdb.FindPeer(t, wire.FoldName(r.Host))
	if err != nil || p == nil {
		return r.Host + " is no longer paired", err
	}
	if replaced, err := wentToFormerPeer(t, id, r, p); err != nil || replaced {
		return fmt.Sprintf("%s was replaced or paired again: to send the message there, run agentmbx resend %s", r.Host, id), err
	}
	relay, errRelay := hostdb.LoadRelay(t, h.relayURL())
	listensOn, errAddr := hostdb.Fact(t, hostdb.LANAddrFact)
	if err := errors.Join(errRelay, errAddr); err != nil {
		return "", err
	}
	switch {
	case listensOn != "" && !p.LANDown(): // a revocation applies only at the relay
		return "", nil
	case p.Revoked:
		return "the relay has revoked " + r.Host, nil
	case relay.Cause == hostdb.CauseRevoked:
		return "the relay has revoked this host: see agentmbx doctor", nil
	}
	return "", nil
}

// wentToFormerPeer reports whether a route ended before p was paired. The times alone cannot show
// that for a confirmed route, because the clock may have been set back since the pairing.
func wentToFormerPeer(t *hostdb.Tx, id string, r Route, p *hostdb.Peer) (bool, error) {
	if r.At.UnixMilli() > p.PairedAt {
		return false, nil
	}
	if r.State != "confirmed" {
		return hostdb.HasEndedWithoutReceipt(t, id, p.HostID)
	}
	raw, errReceipt := hostdb.StoredReceipt(t, id, p.HostID)
	keys, errKeys := hostdb.KeysOf(t, p)
	if err := errors.Join(errReceipt, errKeys); err != nil {
		return false, err
	}
	receipt, err := wire.CheckReceipt(raw)
	return err == nil && !slices.ContainsFunc(keys, receipt.SignedBy), nil
}

// checkAwaited is checkAnswerable for the message id. It returns ErrNoMessage if its destinations
// are no longer stored, because no reply can then be verified.
func (h *Host) checkAwaited(t *hostdb.Tx, id string) error {
	m, err := h.loadDestinations(t, id)
	if err != nil {
		return err
	}
	return h.checkAnswerable(t, m)
}

func (h *Host) loadDestinations(t *hostdb.Tx, id string) (SentMessage, error) {
	m := SentMessage{Message: Message{ID: id}}
	if err := h.loadProgress(t, &m); err != nil || len(m.Local)+len(m.Routes) > 0 {
		return m, err
	}
	return m, fmt.Errorf("%s: %w: it was pruned, or its mailbox was removed", id, ErrNoMessage)
}

// maxFollowUps is how many of a thread's later messages checkThreadAnswerable reads.
const maxFollowUps = 100

// checkThreadAnswerable returns ErrUnanswerable if given is a message that the agent sent, and
// no recipient can reply to it or to any of the agent's later messages in its thread.
func (a Agent) checkThreadAnswerable(ctx context.Context, given string) error {
	return a.host.db.Read(ctx, func(t *hostdb.Tx) error {
		id, err := a.findID(t, hostdb.Sent, given)
		if err == nil {
			err = a.host.checkAwaited(t, id)
		}
		if isUnknownID(err) {
			return nil
		}
		if !errors.Is(err, ErrUnanswerable) {
			return err
		}
		if open, err := a.hasAnswerableFollowUp(t, id); err != nil || open {
			return err
		}
		return err
	})
}

func (a Agent) hasAnswerableFollowUp(t *hostdb.Tx, id string) (bool, error) {
	thread, err := hostdb.ThreadOf(t, id)
	if err != nil {
		return false, err
	}
	a.scope.Side = hostdb.Sent
	later, err := a.scope.Thread(t, thread, id, maxFollowUps)
	if err != nil {
		return false, err
	}
	for _, d := range later {
		err := a.host.checkAwaited(t, d.Msg)
		if !errors.Is(err, ErrUnanswerable) && !errors.Is(err, ErrNoMessage) {
			return true, err
		}
	}
	return len(later) == maxFollowUps, nil
}

// explainSilence returns a likely reason why m has no reply although one can still arrive, or "".
// A new mailbox does not end a wait, because a worker may start for it later.
func (m SentMessage) explainSilence() string {
	recipients := slices.Concat(m.Confirmations, m.Local)
	if i := slices.IndexFunc(recipients, func(c Confirmation) bool { return c.NewMailbox }); i >= 0 {
		box, host, _ := strings.Cut(recipients[i].Recipient, "@")
		return fmt.Sprintf("%s had no mailbox named %s, and nobody has read the new mailbox: check the name", host, box)
	}
	isOpen := func(c Confirmation) bool { return c.State != StateAcked }
	isOnItsWay := func(r Route) bool { return r.State == "queued" || r.State == "relay-accepted" }
	if len(recipients) == 0 || slices.ContainsFunc(recipients, isOpen) || slices.ContainsFunc(m.Routes, isOnItsWay) {
		return ""
	}
	return m.ID + " was acked, and no reply has arrived"
}
