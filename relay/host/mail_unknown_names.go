package host

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Mail for a bare name or a role goes to every peer, and most have no such mailbox. To
// detect a name that no peer has, the sender sets meta.report_unknown. A receiver then
// responds with a receipt from unknownMailbox whose note lists the positions in "to" that
// matched nothing. Older senders never ask. Older receivers stay silent, which counts as a
// report after hostdb.NameWait.
const (
	unknownMailbox = "unknown-recipients"
	unknownNote    = "unknown:"
)

// reportUnknown queues a report of the recipients that matched none of boxes, if the sender
// asked for one.
func (h *Host) reportUnknown(t *hostdb.Tx, id string, e wire.Envelope, origin string, boxes []string, overRelay bool) error {
	if !e.Meta.ReportUnknown {
		return nil
	}
	note := unknownNote
	for i, to := range e.To {
		if hasHost(to) || slices.Contains(e.Meta.LocalNames, to) {
			continue
		}
		matches, err := h.localRecipients(t, wire.Envelope{To: []string{to}})
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(matches, func(box string) bool { return slices.Contains(boxes, box) }) {
			note += " " + strconv.Itoa(i)
		}
	}
	if note == unknownNote {
		return nil
	}
	return h.ensureReceiptQueued(t, id, origin, wire.Receipt{State: StateDelivered, At: time.UnixMilli(t.Now), Note: note}, unknownMailbox, overRelay)
}

func isUnknownReport(r wire.Receipt) bool {
	return r.State == StateDelivered && strings.HasPrefix(r.Recipient, unknownMailbox+"@") && strings.HasPrefix(r.Note, unknownNote)
}

func (h *Host) applyUnknownReport(t *hostdb.Tx, r wire.Receipt, p *hostdb.Peer) (result string, err error) {
	e, err := loadEnvelope(t, r.Msg)
	if errors.Is(err, errUnreadable) {
		return resultStale, nil
	}
	if err != nil {
		return "", err
	}
	var names []string
	positions := strings.Fields(r.Note)
	for i, to := range e.To {
		if !hasHost(to) && slices.Contains(positions, strconv.Itoa(i)) {
			names = append(names, to)
		}
	}
	n, err := hostdb.SetUnknownNames(t, r.Msg, p.HostID, names)
	if err != nil || n == 0 {
		return resultDuplicate, err
	}
	// If no recipient is left at that host, no other receipt will come.
	all, err := hostdb.HasOnlyRecipients(t, r.Msg, p.HostID, len(names))
	if err == nil && all {
		err = errors.Join(hostdb.EndRoute(t, r.Msg, p.HostID, "settled", "handed-over"), hostdb.SetRouteError(t, r.Msg, p.HostID, "the host has no mailbox for "+doctor.JoinNames(names)))
	}
	if err != nil {
		return "", err
	}
	return resultAccepted, h.checkNames(t, r.Msg, 0)
}

func (h *Host) checkNamesDue(t *hostdb.Tx, fetchedUntil int64) error {
	msgs, err := hostdb.NameChecksDue(t, fetchedUntil)
	for _, msg := range slices.Compact(msgs) {
		if err == nil {
			err = h.checkNames(t, msg, fetchedUntil)
		}
	}
	return err
}

// checkNames runs checkName for each unresolved name of a message, and schedules another
// check for those that stay undecided. fetchedUntil is the result of receiptsThrough.
func (h *Host) checkNames(t *hostdb.Tx, msg string, fetchedUntil int64) error {
	names, err := hostdb.UncheckedNames(t, msg)
	if err != nil {
		return err
	}
	for _, name := range names {
		decided, err := h.checkName(t, msg, name, fetchedUntil)
		if err == nil && decided {
			err = hostdb.EndNameCheck(t, msg, name)
		}
		if err != nil {
			return err
		}
	}
	return hostdb.PostponeNameChecks(t, msg)
}

// checkName alerts the sender if every host has seen the message and none has
// delivered it to name.
func (h *Host) checkName(t *hostdb.Tx, msg, name string, fetchedUntil int64) (decided bool, err error) {
	// A receipt does not say which role it is for, so any receipt counts for a
	// role unless its host reports that role as unknown.
	outcomes, err := hostdb.NameOutcomes(t, msg, name, fetchedUntil)
	has := func(outcome string) bool { return slices.Contains(outcomes, outcome) }
	state, what, reason := "undelivered", "Undelivered", "no paired host has a mailbox for "+name
	switch {
	case err != nil || has("found"):
		return true, err
	case has("pending"):
		return false, nil
	case !has("unknown") && !has("silent"): // every route has already caused its own alert
		return true, nil
	case has("silent") || has("failed"):
		state, what, reason = "unconfirmed", "Undelivered/unconfirmed", "no paired host has confirmed a mailbox for "+name
	}
	reason += "; check the spelling"
	err = hostdb.FailUnmatchedRoutes(t, msg, state, reason)
	if err != nil {
		return false, err
	}
	return true, h.alertSender(t, msg, name, what, reason)
}
