package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Errors returned by mailbox operations.
var (
	ErrNoMessage = errors.New("no such message")
	ErrBadName   = errors.New("invalid name: use 2 to 40 lower-case letters, digits or dashes, or owner")
	ErrBadMail   = errors.New("invalid message")
)

// States of a delivery, in ascending order.
const (
	StateDelivered = "delivered"
	StateNotified  = "notified"
	StateRead      = "read"
	StateAcked     = "acked"
)

var stateRank = map[string]int{StateDelivered: 1, StateNotified: 2, StateRead: 3, StateAcked: 4}

// Mailbox is a named mailbox on this host.
type Mailbox struct {
	Name  string   `json:"name"`
	Roles []string `json:"roles"`
	Open  int64    `json:"open"` // messages not acked
}

// Message is a sent message, or a received one with its delivery state in one mailbox.
type Message struct {
	ID         string    `json:"id"`
	From       string    `json:"from"`
	To         []string  `json:"to"`
	Thread     string    `json:"thread,omitempty"`
	ReplyTo    string    `json:"reply_to,omitempty"`
	Kind       string    `json:"kind"`
	Subject    string    `json:"subject"`
	Body       string    `json:"body,omitempty"`
	NeedsReply bool      `json:"needs_reply"`
	Refs       []string  `json:"refs,omitempty"`
	SentAt     string    `json:"sent_at"`
	StoredAt   time.Time `json:"stored_at"`
	Mailbox    string    `json:"mailbox,omitempty"`
	State      string    `json:"state,omitempty"` // the delivery state, such as StateRead
	Note       string    `json:"note,omitempty"`
	Did        string    `json:"did,omitempty"`
}

// AddMailbox creates a mailbox. If the mailbox exists and roles is not empty, it replaces
// the roles.
func (h *Host) AddMailbox(ctx context.Context, name string, roles []string) error {
	if !wire.ValidAgentName(name) {
		return fmt.Errorf("%q: %w", name, ErrBadName)
	}
	for _, r := range roles {
		if !wire.ValidAgentName(r) {
			return fmt.Errorf("role %q: %w", r, ErrBadName)
		}
	}
	return h.db.Write(ctx, func(t *tx) error { return hostdb.AddMailbox(t, name, roles) })
}

// Mailboxes lists this host's mailboxes.
func (h *Host) Mailboxes(ctx context.Context) (boxes []Mailbox, err error) {
	rows, err := hostdb.ReadValue(ctx, h.db, hostdb.AllMailboxes)
	boxes = make([]Mailbox, len(rows))
	for i, m := range rows {
		boxes[i] = Mailbox{Name: m.Name, Roles: strings.Fields(m.Roles), Open: m.Open}
	}
	return boxes, err
}

// Inbox returns a page of a mailbox's messages in order of arrival, without bodies. The
// page starts after the message whose ID is after, or at the beginning if after is empty.
// Acked messages are included only if all is set. It returns ErrNoMessage if after is an
// unknown ID.
func (h *Host) Inbox(ctx context.Context, mailbox, after string, all bool, limit int) (msgs []Message, err error) {
	if !wire.ValidAgentName(mailbox) {
		return nil, fmt.Errorf("%q: %w", mailbox, ErrBadName)
	}
	msgs = []Message{}
	err = h.db.Read(ctx, func(t *tx) error {
		from, found, err := hostdb.PositionOf(t, mailbox, after)
		if err != nil {
			return err
		}
		if after != "" && !found {
			return fmt.Errorf("%s: %w", display.Line(after), ErrNoMessage)
		}
		return hostdb.EachDelivery(t, mailbox, from, all, limit, func(d hostdb.Delivery) {
			m := messageIn(d)
			m.fillSummary(d.Msg, d.Envelope)
			msgs = append(msgs, m)
		})
	})
	return msgs, err
}

func (m *Message) fillFromEnvelope(env []byte) error {
	e, err := storedEnvelope(env)
	if err != nil {
		return err
	}
	m.ID, m.From, m.To, m.Thread, m.Kind, m.Subject, m.Body = e.ID, e.From, e.To, e.Thread, e.Kind, e.Subject, e.Body
	m.NeedsReply, m.Refs, m.SentAt = e.NeedsReply, e.Refs, e.TS
	if e.ReplyTo != nil {
		m.ReplyTo = *e.ReplyTo
	}
	return nil
}

// fillSummary is like fillFromEnvelope, but leaves out the body. If the envelope is
// unreadable, it reports that in the subject, so that the rest of a list can still be
// shown.
func (m *Message) fillSummary(id string, env []byte) {
	if m.fillFromEnvelope(env) != nil {
		m.Subject, m.To = "("+errUnreadable.Error()+")", []string{}
	}
	m.ID, m.Body = id, ""
}

// storedEnvelope decodes an envelope that this host validated and stored earlier. It does
// not validate it again, because a stored envelope may hold both the sealed and the
// decrypted body, which is invalid in transit.
func storedEnvelope(env []byte) (e wire.Envelope, err error) {
	if err = wire.Decode(env, &e); err != nil {
		err = fmt.Errorf("stored message: %w", err)
	}
	return e, err
}

// Read returns a message from a mailbox, including its body, and marks it as read.
func (h *Host) Read(ctx context.Context, mailbox, id string) (m Message, err error) {
	return h.markDelivery(ctx, mailbox, id, StateRead, "", "")
}

// Notify marks a message as shown to its mailbox's owner.
func (h *Host) Notify(ctx context.Context, mailbox, id string) error {
	_, err := h.markDelivery(ctx, mailbox, id, StateNotified, "", "")
	return err
}

// Ack marks a message as done. note is a remark and did describes the action taken; both
// may be empty.
func (h *Host) Ack(ctx context.Context, mailbox, id, note, did string) (m Message, err error) {
	if wire.UTF16Len(note) > 500 || wire.UTF16Len(did) > 200 {
		return Message{}, fmt.Errorf("%w: --note must be at most 500 characters, and --did at most 200", ErrBadMail)
	}
	return h.markDelivery(ctx, mailbox, id, StateAcked, note, did)
}

// markDelivery commits a delivery's new state and wakes the daemon to send the receipt. It
// takes no write lock if the delivery has that state already.
func (h *Host) markDelivery(ctx context.Context, mailbox, id, state, note, did string) (Message, error) {
	m, err := hostdb.ReadValue(ctx, h.db, func(t *tx) (Message, error) {
		m, _, err := loadDelivery(t, mailbox, id)
		return m, err
	})
	if err != nil || stateRank[state] <= stateRank[m.State] {
		return m, err
	}
	defer h.requestTick()
	return hostdb.WriteValue(ctx, h.db, func(t *tx) (Message, error) { return h.advanceDelivery(t, mailbox, id, state, note, did) })
}

// loadDelivery returns a message in a mailbox, and the ID of the host that sent it.
func loadDelivery(t *tx, mailbox, id string) (m Message, origin string, err error) {
	d, found, err := hostdb.FindDelivery(t, id, mailbox)
	if err != nil {
		return Message{}, "", err
	}
	if !found {
		return Message{}, "", fmt.Errorf("%s in the mailbox %s: %w", display.Line(id), mailbox, ErrNoMessage)
	}
	m = messageIn(d)
	if err := m.fillFromEnvelope(d.Envelope); err != nil {
		return Message{}, "", err
	}
	m.ID = id
	return m, d.Origin, nil
}

// messageIn returns the fields of a Message that do not come from its envelope.
func messageIn(d hostdb.Delivery) Message {
	return Message{Mailbox: d.Mailbox, StoredAt: d.StoredAt, State: d.State, Note: d.Note, Did: d.Did}
}

// advanceDelivery raises a delivery to state and, in the same transaction, queues a receipt
// for the sending host. It changes nothing if the delivery is already in that state or a
// later one.
func (h *Host) advanceDelivery(t *tx, mailbox, id, state, note, did string) (Message, error) {
	m, origin, err := loadDelivery(t, mailbox, id)
	if err != nil || stateRank[state] <= stateRank[m.State] {
		return m, err
	}
	m.State, m.Note, m.Did = state, note, did
	err = hostdb.SetDeliveryState(t, id, mailbox, state, note, did)
	if err == nil {
		err = hostdb.MarkMailboxUsed(t, mailbox)
	}
	if err == nil && origin != "" {
		err = h.queueReceipt(t, id, origin, wire.Receipt{
			Msg: wireID(id), Recipient: mailbox + "@" + h.Name(), State: state, At: time.UnixMilli(t.Now), Note: note, Did: did,
		}, mailbox, false)
	}
	return m, err
}

// wireID returns the ID in a message's envelope, given its local ID. See hostdb.LocalMessageID.
func wireID(id string) string {
	id, _, _ = strings.Cut(id, "@")
	return id
}

// storeMessage stores an envelope with its plaintext body under id, and delivers it to the
// mailboxes. origin is the ID of the sending host, or "" for this host.
func (h *Host) storeMessage(t *tx, id string, e wire.Envelope, opened []byte, origin string, mailboxes []string, overRelay bool) error {
	err := hostdb.InsertMessage(t, id, origin, e, opened)
	if err != nil {
		return err
	}
	for _, box := range mailboxes {
		if err := hostdb.EnsureMailboxForMail(t, box); err != nil {
			return err
		}
		if err := hostdb.Deliver(t, id, box); err != nil {
			return err
		}
		if origin == "" {
			continue
		}
		err := h.queueReceipt(t, id, origin, wire.Receipt{
			Msg: e.ID, Recipient: box + "@" + h.Name(), State: StateDelivered, At: time.UnixMilli(t.Now),
		}, box, overRelay)
		if err != nil {
			return err
		}
	}
	return nil
}

// alertAddress returns the sender of this host's own alerts.
func (h *Host) alertAddress() string { return "agentmbx@" + h.Name() }

func (h *Host) storeAlert(t *tx, mailbox, subject, body string) error {
	e := wire.Envelope{
		V: 3, ID: wire.NewID(time.UnixMilli(t.Now)), TS: wire.FormatTime(time.UnixMilli(t.Now)), From: h.alertAddress(),
		To: []string{mailbox + "@" + h.Name()}, Kind: "alert", Subject: wire.TruncateUTF16(display.Line(subject), 200), Body: body,
		Refs: []string{}, Meta: emptyMeta(),
	}
	env, err := wire.Marshal(e)
	if err != nil {
		return err
	}
	return h.storeMessage(t, e.ID, e, env, "", []string{mailbox}, false)
}

func emptyMeta() wire.Meta {
	return wire.Meta{Mentions: []string{}, Directives: []string{}, Tags: []string{}, TaskRefs: []string{}}
}

// MailboxesWith returns the names of the local mailboxes that hold the message id.
func (h *Host) MailboxesWith(ctx context.Context, id string) (boxes []string, err error) {
	return hostdb.ReadValue(ctx, h.db, func(t *tx) ([]string, error) {
		return hostdb.MailboxesWith(t, id)
	})
}

// Errors returned by RemoveMailbox.
var (
	ErrNoMailbox    = errors.New("no such mailbox")
	ErrMailboxInUse = errors.New("the mailbox was not removed")
)

// RemoveMailbox removes a mailbox and returns the number of messages that it had. If moveTo
// names another mailbox, the messages move to its end and keep their states. Otherwise they
// must all be acked, and the next Prune deletes them.
//
// It returns ErrNoMailbox if either mailbox is missing, and ErrMailboxInUse for "owner" or
// if a message that is not acked would be lost.
func (h *Host) RemoveMailbox(ctx context.Context, name, moveTo string) (messages int64, err error) {
	switch name {
	case "owner":
		return 0, fmt.Errorf("%w: owner receives this host's alerts", ErrMailboxInUse)
	case moveTo:
		return 0, fmt.Errorf("%w: move its mail to a different mailbox", ErrMailboxInUse)
	}
	err = h.db.Write(ctx, func(t *tx) error {
		for _, box := range []string{name, cmp.Or(moveTo, name)} {
			found, err := hostdb.MailboxExists(t, box)
			if err != nil {
				return err
			}
			if !found {
				return fmt.Errorf("%s: %w", display.Line(box), ErrNoMailbox)
			}
		}
		var open int64
		var err error
		messages, open, err = hostdb.CountDeliveries(t, name)
		switch {
		case err != nil:
			return err
		case moveTo != "":
			err = hostdb.MoveDeliveries(t, name, moveTo, messages)
		case open > 0:
			return fmt.Errorf("%w: %s has %s that nobody has acked", ErrMailboxInUse, name, display.Plural(open, "message"))
		}
		if err != nil {
			return err
		}
		if err := hostdb.DeleteMailbox(t, name); err != nil {
			return err
		}
		return hostdb.MarkMailboxUsed(t, name)
	})
	return messages, err
}

// Pruned is the result of Prune.
type Pruned struct {
	Removed int64 `json:"removed"`
	Kept    struct {
		Outbox int64 `json:"outbox"` // still queued, or accepted by a relay and not confirmed
		Open   int64 `json:"open"`   // not acked in every local mailbox
	} `json:"kept"`
}

// Prune removes messages older than age that are acked in every local mailbox and are not
// awaiting delivery, and returns their space to the file system. It keeps their IDs
// permanently to detect duplicates, because a sender or relay can be restored from a backup
// of any age.
func (h *Host) Prune(ctx context.Context, age time.Duration) (out Pruned, err error) {
	counts, err := h.db.Prune(ctx, h.now().Add(-age).UnixMilli())
	out.Removed, out.Kept.Outbox, out.Kept.Open = counts.Removed, counts.Waiting, counts.Open
	return out, err
}

func (h *Host) prunedMailboxes(t *tx, e wire.Envelope, origin string) ([]string, error) {
	boxes, known, err := hostdb.PrunedMailboxes(t, e.ID, origin)
	if err != nil || known {
		return boxes, err
	}
	return h.localRecipients(t, e)
}
