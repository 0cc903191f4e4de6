package host

import (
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

// ensureMailbox creates a mailbox if it does not exist. byLocalUser is true if a local user
// created or used it, and false if it exists only because mail arrived for it. In the
// second case it must not receive mail for a bare name (one without @host), because any
// peer could have caused its creation.
func ensureMailbox(t *tx, name string, byLocalUser bool) error {
	if !byLocalUser {
		return hostdb.EnsureMailboxForMail(t, name)
	}
	return t.Exec(`INSERT INTO mailboxes (name, created_at, made) VALUES (?, ?, 1)
		ON CONFLICT (name) DO UPDATE SET made = 1 WHERE NOT made`, name, t.Now)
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
	list := ""
	if len(roles) > 0 {
		list = " " + strings.Join(roles, " ") + " "
	}
	return h.db.Write(ctx, func(t *tx) error {
		return t.Exec(`INSERT INTO mailboxes (name, roles, created_at, made) VALUES (?1, ?2, ?3, 1)
			ON CONFLICT (name) DO UPDATE SET made = 1, roles = iif(?2 = '', roles, ?2)`, name, list, t.Now)
	})
}

// Mailboxes lists this host's mailboxes.
func (h *Host) Mailboxes(ctx context.Context) (boxes []Mailbox, err error) {
	boxes = []Mailbox{}
	err = h.db.Read(ctx, func(t *tx) error {
		return t.Each(`SELECT name, roles, (SELECT count(*) FROM deliveries d WHERE d.mailbox = m.name AND state <> 'acked')
			FROM mailboxes m ORDER BY name`, nil, func(scan func(...any) error) error {
			var m Mailbox
			var roles string
			err := scan(&m.Name, &roles, &m.Open)
			m.Roles = strings.Fields(roles)
			boxes = append(boxes, m)
			return err
		})
	})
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
		var from int64
		if after != "" {
			found, err := t.Get(`SELECT coalesce(d.n, m.n) FROM messages m LEFT JOIN deliveries d ON d.msg = m.id AND d.mailbox = ?
				WHERE m.id = ?`, []any{mailbox, after}, &from)
			if err == nil && !found {
				err = fmt.Errorf("%s: %w", display.Line(after), ErrNoMessage)
			}
			if err != nil {
				return err
			}
		}
		cond := "AND d.state <> 'acked'"
		if all {
			cond = ""
		}
		return t.Each(`SELECT m.id, m.envelope, m.at, d.state, d.note, d.did FROM deliveries d JOIN messages m ON m.id = d.msg
			WHERE d.mailbox = ? AND d.n > ? `+cond+` ORDER BY d.n LIMIT ?`, []any{mailbox, from, limit},
			func(scan func(...any) error) error {
				m := Message{Mailbox: mailbox}
				var id string
				var env []byte
				if err := scan(&id, &env, hostdb.ScanMillis(&m.StoredAt), &m.State, &m.Note, &m.Did); err != nil {
					return err
				}
				m.fillSummary(id, env)
				msgs = append(msgs, m)
				return nil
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
	err = t.Exec("UPDATE deliveries SET state = ?, at = ?, note = ?, did = ? WHERE msg = ? AND mailbox = ?", state, t.Now, note, did, id, mailbox)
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

// wireID returns the ID in a message's envelope, given its local ID. See localMessageID.
func wireID(id string) string {
	id, _, _ = strings.Cut(id, "@")
	return id
}

// storeMessage stores an envelope with its plaintext body under id, and delivers it to the
// mailboxes. origin is the ID of the sending host, or "" for this host.
func (h *Host) storeMessage(t *tx, id string, e wire.Envelope, opened []byte, origin string, mailboxes []string, overRelay bool) error {
	err := t.Exec("INSERT INTO messages (id, origin, sender, subject, kind, at, envelope) VALUES (?, ?, ?, ?, ?, ?, ?)",
		id, origin, e.From, e.Subject, e.Kind, t.Now, opened)
	if err != nil {
		return err
	}
	for _, box := range mailboxes {
		if err := ensureMailbox(t, box, false); err != nil {
			return err
		}
		if err := t.Exec("INSERT INTO deliveries (msg, mailbox, n, state, at) VALUES (?1, ?2, (SELECT n FROM messages WHERE id = ?1), 'delivered', ?3)", id, box, t.Now); err != nil {
			return err
		}
		t.Delivered = true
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
		return hostdb.Column[string](t, "SELECT mailbox FROM deliveries WHERE msg = ? ORDER BY mailbox", id)
	})
}
