package host

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// An Agent acts as one mailbox: it can neither read another's mail nor send as another. Both the
// commands and the MCP server use it. Its methods accept a unique prefix of an ID.
type Agent struct{ View }

// Agent returns the agent of a mailbox, which need not exist yet.
func (h *Host) Agent(mailbox string) Agent {
	return Agent{View{h, hostdb.Scope{Mailbox: mailbox, Host: h.Name(), Side: hostdb.BothSides}}}
}

// Mailbox returns the name of the agent's mailbox.
func (a Agent) Mailbox() string { return a.scope.Mailbox }

// CheckMailbox returns ErrBadName or ErrNoMailbox unless the mailbox exists.
func (a Agent) CheckMailbox(ctx context.Context) error {
	if !wire.ValidAgentName(a.Mailbox()) {
		return fmt.Errorf("%q: %w", a.Mailbox(), ErrBadName)
	}
	found, err := a.host.db.Load(ctx, hostdb.MailboxExists, a.Mailbox())
	if err == nil && !found {
		return fmt.Errorf("%[1]s: %[2]w: check the name, or run agentmbx mailbox add %[1]s", a.Mailbox(), ErrNoMailbox)
	}
	return err
}

// CheckNotRemoved returns ErrNoMailbox if a user has removed the mailbox, and has not added it again.
func (a Agent) CheckNotRemoved(ctx context.Context) error {
	removed, err := a.host.db.Load(ctx, hostdb.WasMailboxRemoved, a.Mailbox())
	if removed {
		return fmt.Errorf("%[1]s: %[2]w, because it was removed: to use it again, run agentmbx mailbox add %[1]s", a.Mailbox(), ErrNoMailbox)
	}
	return err
}

// MarkServed records that the mailbox has a worker, so that its open tasks cause a warning once it has none.
func (a Agent) MarkServed(ctx context.Context) error {
	return a.host.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.MarkMailboxServed(t, a.Mailbox()) })
}

// InboxQuery selects messages for [Agent.Inbox].
type InboxQuery struct {
	After string // start after this message
	All   bool   // include acked and withheld messages
	Limit int

	// Withheld selects only the open messages of removed and paused hosts. Like All, it has no effect with Lease.
	Withheld bool

	// Lease, if not zero, selects only open messages that no worker has, and leases them for this long.
	Lease time.Duration

	// Wait, if not nil, waits until there is a message to return.
	Wait *Wait
}

func (q InboxQuery) filter() hostdb.MailFilter {
	switch {
	case q.Withheld:
		return hostdb.WithheldMail
	case q.All:
		return hostdb.AllMail
	}
	return hostdb.OpenMail
}

// Inbox returns a page of received mail, oldest first and without bodies.
func (a Agent) Inbox(ctx context.Context, q InboxQuery) (page Page[Message], err error) {
	if q.After, err = a.expandID(ctx, hostdb.Received, q.After); err != nil {
		return page, err
	}
	prepare := prepareListing
	if q.Lease != 0 {
		prepare = a.prepareClaim
	}
	err = a.repeatUntilMail(ctx, q.Wait, prepare, func() (found bool, err error) {
		if q.Lease != 0 {
			page, err = a.claim(ctx, claimQuery{after: q.After, limit: q.Limit, lease: q.Lease})
			return len(page.Messages) > 0, err
		}
		list, err := a.host.listMail(ctx, a.Mailbox(), q.After, q.filter(), q.Limit+1)
		page = newPage(list, q.Limit)
		return len(list) > 0, err
	})
	return page, err
}

// Read returns a received message with its body, and marks it as read.
func (a Agent) Read(ctx context.Context, id string) (Message, error) {
	id, err := a.ReceivedID(ctx, id)
	if err != nil {
		return Message{}, err
	}
	return a.host.Read(ctx, a.Mailbox(), id)
}

// Acked is the result of [Agent.Ack].
type Acked struct {
	ID      string `json:"id"`
	Mailbox string `json:"mailbox"`
	State   string `json:"state"`
	Note    string `json:"note,omitempty"`
	Did     string `json:"did,omitempty"`
	Changed bool   `json:"changed"` // false if it was acked before; Note and Did are then the earlier ones
}

// Ack is like [Host.Ack], and reports whether this call acked the message.
func (a Agent) Ack(ctx context.Context, id, note, did string) (Acked, error) {
	id, err := a.expandID(ctx, hostdb.Received, id)
	if err != nil {
		return Acked{}, err
	}
	m, changed, err := a.host.markDelivery(ctx, a.Mailbox(), id, StateAcked, note, did)
	return Acked{m.ID, m.Mailbox, m.State, m.Note, m.Did, changed}, err
}

// minDraftPrefix is the length from which a draft's Thread or ReplyTo may be a prefix of an ID.
// Both accept any text, and a thread named "01" must keep its name.
const minDraftPrefix = 8

// Send is like [Host.Send], but ignores d.From.
func (a Agent) Send(ctx context.Context, d Draft) (s Sent, err error) {
	if a.Mailbox() == "" { // which Host.Send takes for owner
		return Sent{}, ErrBadName
	}
	d.From = a.Mailbox()
	for _, id := range []*string{&d.Thread, &d.ReplyTo} {
		if len(*id) < minDraftPrefix {
			continue
		}
		if *id, err = a.expandID(ctx, hostdb.BothSides, *id); err != nil {
			return Sent{}, err
		}
	}
	return a.host.Send(ctx, d)
}

// Reply sends d to the sender of the message id, in the same thread, and marks that message as
// read. It ignores the From, To, Thread and ReplyTo of d. The subject defaults to the message's
// with "Re: " before it, and the kind to "reply".
//
// With ack, it also acks the message in the same transaction, and is safe to repeat: it sends
// nothing once the message is both answered and acked. If the sender is no longer paired, it then
// only acks the message: see Sent.NotSent.
//
// The errors are those of Send, and ErrNoMessage if the mailbox lacks the message. After an
// error, nothing has changed.
func (a Agent) Reply(ctx context.Context, id string, d Draft, ack bool) (Sent, error) {
	id, err := a.ReceivedID(ctx, id)
	if err != nil {
		return Sent{}, err
	}
	state := StateRead
	if ack {
		state = StateAcked
	}
	return a.host.reply(ctx, a.Mailbox(), id, state, d)
}

// EnvAgent is the variable that names the default mailbox of the mail commands.
const EnvAgent = "MBX_AGENT"
