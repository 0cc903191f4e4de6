package host

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// reply is storeReply in its own transaction. A failed reply also stops the command that a worker
// is running for the message, unless that command is the caller.
func (h *Host) reply(ctx context.Context, mailbox, id, state string, d Draft) (Sent, error) {
	if err := d.CheckLimits(); err != nil {
		return Sent{}, err
	}
	stops := d.Failed && !isProgressNote(d, state)
	if stops && h.opts.IsOwnTask != nil {
		own, err := h.opts.IsOwnTask(mailbox, id)
		if err != nil {
			return Sent{}, err
		}
		stops = !own
	}
	defer h.requestTick()
	return h.db.WriteValue(ctx, func(t *hostdb.Tx) (Sent, error) {
		s, err := h.storeReply(t, mailbox, id, state, d)
		if err != nil || !stops || s.Repeated {
			return s, err
		}
		return s, requestStop(t, mailbox, id)
	})
}

func isProgressNote(d Draft, state string) bool { return d.Kind == "status" && state != StateAcked }

// storeReply sends a reply and raises the message to state. For StateAcked, it sends nothing if
// the mailbox has already replied to the message and acked it, or if the sender is no longer
// paired. A progress note does not count as the final reply.
func (h *Host) storeReply(t *hostdb.Tx, mailbox, id, state string, d Draft) (Sent, error) {
	m, changed, err := h.advanceDelivery(t, mailbox, id, state, "", "")
	if err := cmp.Or(err, m.checkReadable()); err != nil {
		return Sent{}, err
	}
	if m.Kind == "alert" && m.From == h.alertAddress() {
		return Sent{}, fmt.Errorf("%w: %s is an alert from this host, which takes no replies: ack it instead", ErrBadMail, id)
	}
	answer := hostdb.AnswerTo(id, mailbox)
	if state == StateAcked && !changed {
		earlier, err := answer.Load(t)
		followsNote := earlier.IsNote && d.Kind != "status"
		isRepeat := earlier.ID != "" && !followsNote
		if err != nil || isRepeat {
			s := Sent{ID: earlier.ID, Local: earlier.Local, Hosts: earlier.Hosts, Repeated: true}
			if m.Did == hostdb.StoppedBySender {
				s.Warnings = []string{"the sender has stopped this task, and needs no answer"}
			}
			return s, err
		}
	}
	if state == StateAcked {
		if s, err := checkFormerPeer(t, m); err != nil || s.NotSent {
			return s, err
		}
	}
	d.From, d.To, d.ReplyTo, d.Thread = mailbox, []string{m.From}, id, cmp.Or(m.Thread, wireID(id))
	d.Kind, d.Subject = cmp.Or(d.Kind, "reply"), cmp.Or(d.Subject, replySubject(m.Subject))
	s, err := h.queueMessage(t, d)
	if err != nil || isProgressNote(d, state) {
		return s, err
	}
	return s, answer.Save(t, hostdb.Answer{ID: s.ID, Local: s.Local, Hosts: s.Hosts, IsNote: d.Kind == "status"})
}

// requestStop makes a worker stop the command that it is running for a message.
func requestStop(t *hostdb.Tx, mailbox, id string) error {
	fact := hostdb.StopsOf(id, mailbox)
	stops, err := fact.Load(t)
	if err != nil {
		return err
	}
	return fact.Save(t, stops+1)
}

// StopRequests counts the failed replies to a message that did not come from the work on it; see
// Options.IsOwnTask. A worker stops that work when the number rises. id must be a full ID.
func (a Agent) StopRequests(ctx context.Context, id string) (int, error) {
	return a.host.db.ReadValue(ctx, hostdb.StopsOf(id, a.Mailbox()).Load)
}

// checkFormerPeer returns a result with NotSent if the host that sent m is no longer paired, even
// if another machine has its name now.
func checkFormerPeer(t *hostdb.Tx, m Message) (Sent, error) {
	d, _, err := hostdb.FindDelivery(t, m.ID, m.Mailbox)
	if err != nil || d.Origin == "" {
		return Sent{}, err
	}
	if paired, err := isSenderPaired(t, m, d.Origin); err != nil || paired {
		return Sent{}, err
	}
	warning := "the message is acked, but no reply was sent: the host that sent it, " + d.Origin + ", is no longer paired"
	return Sent{Local: []string{}, Hosts: []string{}, Warnings: []string{warning}, NotSent: true}, nil
}

func replySubject(subject string) string {
	if !strings.HasPrefix(strings.ToLower(subject), "re:") {
		subject = "Re: " + subject
	}
	return wire.TruncateUTF16(display.Line(subject), 200)
}
