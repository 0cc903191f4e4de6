package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A relay drops the ID of an expired message as a duplicate, so Resend queues a replacement: the same
// envelope with a new ID and time, and with routes only to the hosts whose copy expired.
//
// An expiry notice proves only that the host did not ack its copy. It may have stored it and gone
// offline, or the relay may have lost the ack. So a late receipt cancels the replacement, and a host
// that has the original acks the replacement at once.

// replacesTag is followed by the ID of an earlier message. A replacement has one for each. As a tag, it
// also reaches the readers on older hosts.
const replacesTag = "agentmbx:replaces:"

// maxReplacedChecks limits the tags of a peer's message that ackIfRepeated looks up.
const maxReplacedChecks = 100

func resendAdvice(id string) string { return "; to send it again, run agentmbx resend " + id }

// replacedIDs returns the IDs that a message with these tags replaces, oldest first.
func replacedIDs(tags []string) (ids []string) {
	for _, tag := range tags {
		if id, found := strings.CutPrefix(tag, replacesTag); found && wire.ValidID(id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// ExpiredMail returns the view's mail that expired at the relay and that [Host.Resend] can replace
// with new messages, oldest first. None of it is in [View.FailedMail].
func (v View) ExpiredMail(ctx context.Context) ([]Waiting, error) {
	return v.host.db.ReadValue(ctx, func(t *hostdb.Tx) (list []Waiting, err error) {
		routes, err := hostdb.AllExpired(t)
		if err != nil {
			return nil, err
		}
		routes = slices.DeleteFunc(routes, func(r hostdb.WaitingRoute) bool { return !v.includes(senderMailbox(r.Sender)) })
		for _, copies := range byMessage(waitingMail(routes)) {
			eligible, err := v.host.keepReplaceable(t, copies)
			if err != nil {
				return nil, err
			}
			list = append(list, eligible...)
		}
		return list, nil
	})
}

// byMessage splits mail into runs with the same ID.
func byMessage(mail []Waiting) (runs [][]Waiting) {
	for i, w := range mail {
		if i == 0 || w.ID != mail[i-1].ID {
			runs = append(runs, nil)
		}
		runs[len(runs)-1] = append(runs[len(runs)-1], w)
	}
	return runs
}

// keepReplaceable returns those copies of one message that a new message may replace, each once.
func (h *Host) keepReplaceable(t *hostdb.Tx, copies []Waiting) (kept []Waiting, err error) {
	obstacles, err := h.obstaclesToResend(t, copies[0].ID)
	for _, w := range copies {
		if obstacle, found := obstacles[w.Host]; found && obstacle == "" {
			w.Expired = true
			kept = append(kept, w)
			delete(obstacles, w.Host)
		}
	}
	return kept, err
}

// ExplainNoResend returns, for each Route.Host of a sent message, the reason why that route is not
// in [View.ExpiredMail], or "" if it is. id must be a full ID.
func (v View) ExplainNoResend(ctx context.Context, id string) (map[string]string, error) {
	return v.host.db.Load(ctx, v.host.obstaclesToResend, id)
}

// obstaclesToResend is ExplainNoResend in a transaction.
func (h *Host) obstaclesToResend(t *hostdb.Tx, id string) (map[string]string, error) {
	routes, err := hostdb.RoutesOf(t, id)
	if err != nil {
		return nil, err
	}
	var cancelledAt time.Time // cancel changes only the waiting routes, but also applies to those that had expired
	for _, r := range routes {
		if r.Stopped == hostdb.Cancelled && !r.IsSuperseded() && r.At.After(cancelledAt) {
			cancelledAt = r.At
		}
	}
	_, errEnvelope := loadEnvelope(t, id)
	if errEnvelope != nil && !errors.Is(errEnvelope, errUnreadable) {
		return nil, errEnvelope
	}
	obstacles := map[string]string{}
	for _, r := range routes {
		obstacle, err := h.obstacleOfRoute(t, id, r, cancelledAt)
		if err != nil {
			return nil, err
		}
		if obstacle == "" && errEnvelope != nil {
			obstacle = errEnvelope.Error()
		}
		obstacles[r.Host] = obstacle
	}
	return obstacles, nil
}

func (h *Host) obstacleOfRoute(t *hostdb.Tx, id string, r hostdb.Route, cancelledAt time.Time) (string, error) {
	switch {
	case r.State == "confirmed", r.State == "handed-over":
		return r.Host + " has received it", nil
	case r.State == "queued", r.State == "relay-accepted":
		return "it is still on its way to " + r.Host, nil
	case r.ResentAs != "":
		return "it was already sent to " + r.Host + " again, as " + r.ResentAs, nil
	case r.Stopped == hostdb.Discarded:
		return "the relay's operator discarded the copy for " + r.Host, nil
	case r.IsSuperseded():
		return r.Host + " has received the message that it replaces", nil
	case !cancelledAt.Before(r.At):
		return "it was cancelled", nil
	}
	if lost, err := h.explainLostPeer(t, id, Route(r)); err != nil || lost != "" {
		return lost, err
	}
	if expired, err := hostdb.HasExpired(t, id, wire.FoldName(r.Host)); err != nil || expired {
		return "", err
	}
	if r.State == "unconfirmed" || r.Relay == "expired" {
		return "it may have reached " + r.Host + ", which has not confirmed it", nil
	}
	return "it reached no mailbox on " + r.Host + ", or that host refused it", nil
}

// explainExpired adds the replacement or the next step to the error of each expired route of m.
func (h *Host) explainExpired(t *hostdb.Tx, m *SentMessage) error {
	if !slices.ContainsFunc(m.Routes, func(r Route) bool { return r.Relay == "expired" }) {
		return nil
	}
	obstacles, err := h.obstaclesToResend(t, m.ID)
	if err != nil {
		return err
	}
	for i, r := range m.Routes {
		switch {
		case r.State == "undelivered" && r.ResentAs != "":
			m.Routes[i].Error += "; it was sent again as " + r.ResentAs
		case obstacles[r.Host] == "":
			m.Routes[i].Error += resendAdvice(m.ID)
		}
	}
	return nil
}

// replaceExpired queues one replacement for copies of a message, and returns those that were still eligible.
func (h *Host) replaceExpired(t *hostdb.Tx, copies []Waiting) ([]Waiting, error) {
	copies, err := h.keepReplaceable(t, copies)
	if err != nil || len(copies) == 0 {
		return nil, err
	}
	e, err := loadEnvelope(t, copies[0].ID)
	if err != nil {
		return nil, err
	}
	newID, err := h.storeReplacement(t, e, copies)
	if err != nil {
		return nil, fmt.Errorf("replace the message %s: %w", e.ID, err)
	}
	for i, w := range copies {
		copies[i].NewID = newID
		if err := errors.Join(hostdb.Replace(t, w.ID, w.hostID, newID, replacedIDs(e.Meta.Tags)), hostdb.QueueMail(t, newID, w.hostID, w.To)); err != nil {
			return nil, err
		}
	}
	return copies, nil
}

// storeReplacement stores a replacement for e, without routes or local deliveries.
func (h *Host) storeReplacement(t *hostdb.Tx, e wire.Envelope, copies []Waiting) (newID string, err error) {
	oldID, mailbox := e.ID, senderMailbox(e.From)
	peers := make([]*hostdb.Peer, len(copies))
	for i, w := range copies {
		peers[i] = &hostdb.Peer{HostID: w.hostID}
	}
	if e.ID, err = newMessageID(t, peers); err != nil {
		return "", err
	}
	e.TS, e.From, e.Sig = wire.FormatTime(time.UnixMilli(t.Now)), mailbox+"@"+h.Name(), nil
	e.Meta.Tags = append(e.Meta.Tags, replacesTag+oldID)
	opened, err := wire.SignEnvelope(e, h.self.Keyring().Key, h.Name())
	if err != nil {
		return "", err
	}
	lease, err := hostdb.LeaseOnReplies(oldID, mailbox).Load(t)
	if err == nil && lease.Holds(t.Now) {
		err = hostdb.LeaseOnReplies(e.ID, mailbox).Save(t, lease)
	}
	return e.ID, errors.Join(err, hostdb.InsertMessage(t, e.ID, "", e, opened))
}

// cancelReplacement runs when a host confirms a message. It ends the attempts to send it a replacement.
func cancelReplacement(t *hostdb.Tx, id, hostID string) error {
	newID, err := hostdb.ReplacementOf(t, id, hostID)
	if err != nil || newID == "" {
		return err
	}
	detail := hostdb.Superseded + id
	waiting, err := hostdb.FindWaiting(t, newID, hostID)
	if err != nil {
		return err
	}
	if len(waiting) == 0 {
		return hostdb.CancelExpired(t, newID, hostID, detail)
	}
	return hostdb.StopRoute(t, newID, hostID, Stage(waiting[0].Stage).stateIfCancelled(), hostdb.Cancelled, detail)
}

// ackIfRepeated acks a peer's new message in those of boxes that have had a message that it replaces.
// It confirms that message again, because its receipt may have expired too.
func (h *Host) ackIfRepeated(t *hostdb.Tx, id string, e wire.Envelope, origin string, boxes []string, overRelay bool) error {
	replaced := slices.DeleteFunc(replacedIDs(e.Meta.Tags), func(earlier string) bool { return earlier == e.ID })
	original := e
	for _, original.ID = range replaced[:min(len(replaced), maxReplacedChecks)] {
		originalID, had, err := mailboxesThatHad(t, original.ID, origin)
		if err == nil && len(had) > 0 {
			err = h.confirmAgain(t, originalID, original, origin, overRelay)
		}
		for _, box := range had {
			if err == nil && slices.Contains(boxes, box) {
				err = hostdb.WithoutUsingMailbox(t, box, func() error {
					_, _, err := h.advanceDelivery(t, box, id, StateAcked, original.ID+" had already arrived", "")
					return err
				})
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// mailboxesThatHad returns the local ID of a peer's message and the mailboxes that received it, even if it was pruned.
func mailboxesThatHad(t *hostdb.Tx, sentID, origin string) (id string, boxes []string, err error) {
	id, known, err := hostdb.LocalMessageID(t, sentID, origin)
	if err != nil || !known {
		return "", nil, err
	}
	boxes, pruned, err := hostdb.PrunedMailboxes(t, sentID, origin)
	if err == nil && !pruned {
		boxes, err = hostdb.MailboxesWith(t, id)
	}
	return id, boxes, err
}

// currentRoute returns the ID and route of the message that has replaced r, or else id and r.
func currentRoute(t *hostdb.Tx, id string, r Route) (string, Route, error) {
	if r.ResentAs == "" || r.State != "undelivered" {
		return id, r, nil
	}
	routes, err := hostdb.RoutesOf(t, r.ResentAs)
	if i := slices.IndexFunc(routes, func(newer hostdb.Route) bool { return newer.Host == r.Host }); i >= 0 {
		return r.ResentAs, Route(routes[i]), err
	}
	return id, r, err
}

// firstReply is hostdb.FirstReply for a message and its replacements.
func firstReply(t *hostdb.Tx, id, mailbox string) (string, error) {
	ids, err := hostdb.WithReplacements(t, id)
	if err != nil {
		return "", err
	}
	for _, id := range ids {
		if reply, err := hostdb.FirstReply(t, id, mailbox); err != nil || reply != "" {
			return reply, err
		}
	}
	return "", nil
}

// relatedTasks returns the other messages that have the same task as m, with their routes to m's hosts:
// its replacements, and the messages that it replaces if they have arrived after all.
func (h *Host) relatedTasks(t *hostdb.Tx, m SentMessage) (related []SentMessage, err error) {
	ids, err := hostdb.WithReplacements(t, m.ID)
	if err != nil {
		return nil, err
	}
	earlier := replacedIDs(m.Tags)
	for _, id := range slices.Concat(earlier, ids[1:]) {
		other := SentMessage{Message: Message{ID: id, Subject: m.Subject}}
		if err := h.loadProgress(t, &other); err != nil {
			return nil, err
		}
		other.Local, other.Routes = nil, slices.DeleteFunc(other.Routes, func(r Route) bool {
			isHostOfM := slices.ContainsFunc(m.Routes, func(own Route) bool { return own.Host == r.Host })
			return !isHostOfM || slices.Contains(earlier, id) && (r.State != "confirmed" || r.ResentAs == "")
		})
		if len(other.Routes) > 0 {
			related = append(related, other)
		}
	}
	return related, nil
}
