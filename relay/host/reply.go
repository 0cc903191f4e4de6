package host

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Reply sends d from mailbox to the sender of the message id, in the same thread, and marks
// that message as read. It ignores the From, To, Thread and ReplyTo of d. The subject
// defaults to the message's with "Re: " before it, and the kind to "reply".
//
// The errors are those of Send, and ErrNoMessage if the mailbox lacks the message. After an
// error, nothing has changed.
func (h *Host) Reply(ctx context.Context, mailbox, id string, d Draft) (Sent, error) {
	if len(d.Body) > wire.MaxPlainBody {
		return Sent{}, fmt.Errorf("%w: %w", ErrBadMail, wire.ErrBodyTooLarge)
	}
	defer h.requestTick()
	return hostdb.WriteValue(ctx, h.db, func(t *tx) (Sent, error) {
		m, err := h.advanceDelivery(t, mailbox, id, StateRead, "", "")
		if err != nil {
			return Sent{}, err
		}
		if m.Kind == "alert" && m.From == h.alertAddress() {
			return Sent{}, fmt.Errorf("%w: %s is an alert from this host, which takes no replies", ErrBadMail, id)
		}
		d.From, d.To, d.ReplyTo, d.Thread = mailbox, []string{m.From}, id, cmp.Or(m.Thread, wireID(id))
		d.Kind, d.Subject = cmp.Or(d.Kind, "reply"), cmp.Or(d.Subject, replySubject(m.Subject))
		return h.queueMessage(t, d)
	})
}

func replySubject(subject string) string {
	if !strings.HasPrefix(strings.ToLower(subject), "re:") {
		subject = "Re: " + subject
	}
	return wire.TruncateUTF16(display.Line(subject), 200)
}
