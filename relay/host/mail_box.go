package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Errors returned by mailbox operations.
var (
	ErrNoMessage = errors.New("no such message")
	ErrBadName   = errors.New("invalid name: use 2 to 40 lower-case letters, digits or dashes, or owner")
	ErrBadMail   = errors.New("invalid message")
)

// ErrBadSubject is the cause of ErrBadMail for a subject that an envelope cannot have.
var ErrBadSubject = errors.New("subject is over 200 characters or has a control character: put the rest in the body")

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
	Open  int64    `json:"open"` // messages that are neither acked nor withheld

	Withheld int64 `json:"withheld,omitempty"` // messages from removed or paused hosts that are not acked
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
	return h.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.AddMailbox(t, name, roles) })
}

// Mailboxes lists this host's mailboxes.
func (h *Host) Mailboxes(ctx context.Context) (boxes []Mailbox, err error) {
	if err := h.catchUpOnRemovals(ctx); err != nil {
		return nil, err
	}
	rows, err := h.db.ReadValue(ctx, hostdb.AllMailboxes)
	boxes = make([]Mailbox, len(rows))
	for i, m := range rows {
		boxes[i] = Mailbox{Name: m.Name, Roles: strings.Fields(m.Roles), Open: m.Open, Withheld: m.Withheld}
	}
	return boxes, err
}

// Inbox returns a page of a mailbox's messages in order of arrival, without bodies. The
// page starts after the message whose ID is after, or at the beginning if after is empty.
// Acked messages and withheld ones are included only if all is set. It returns
// ErrNoMessage if after is an unknown ID.
func (h *Host) Inbox(ctx context.Context, mailbox, after string, all bool, limit int) (msgs []Message, err error) {
	return h.listMail(ctx, mailbox, after, InboxQuery{All: all}.filter(), limit)
}

func (h *Host) listMail(ctx context.Context, mailbox, after string, filter hostdb.MailFilter, limit int) (msgs []Message, err error) {
	if !wire.ValidAgentName(mailbox) {
		return nil, fmt.Errorf("%q: %w", mailbox, ErrBadName)
	}
	if err := h.catchUpOnRemovals(ctx); err != nil {
		return nil, err
	}
	return h.db.ReadValue(ctx, func(t *hostdb.Tx) ([]Message, error) {
		from, err := positionAfter(t, mailbox, after)
		if err != nil {
			return nil, err
		}
		return loadSummaries(t, mailbox, from, filter, limit)
	})
}

// loadSummaries returns up to limit of a mailbox's messages after a position, without bodies.
func loadSummaries(t *hostdb.Tx, mailbox string, after int64, filter hostdb.MailFilter, limit int) ([]Message, error) {
	msgs := []Message{}
	err := hostdb.EachDelivery(t, mailbox, after, filter, limit, func(d hostdb.Delivery) error {
		m, err := messageIn(t, d)
		m.fillSummary(d.Msg, d.Envelope)
		msgs = append(msgs, m)
		return err
	})
	return msgs, err
}

// positionAfter returns the position of the message id in a mailbox, or 0 if id is empty.
func positionAfter(t *hostdb.Tx, mailbox, id string) (int64, error) {
	if id == "" {
		return 0, nil
	}
	n, found, err := hostdb.PositionOf(t, mailbox, id)
	if err != nil {
		return 0, err
	}
	if !found {
		return 0, fmt.Errorf("%s: %w", display.Line(id), ErrNoMessage)
	}
	return n, nil
}

// Read returns a message from a mailbox, including its body, and marks it as read.
func (h *Host) Read(ctx context.Context, mailbox, id string) (m Message, err error) {
	m, _, err = h.markDelivery(ctx, mailbox, id, StateRead, "", "")
	return m, err
}

// Notify marks a message as shown to its mailbox's owner.
func (h *Host) Notify(ctx context.Context, mailbox, id string) error {
	_, _, err := h.markDelivery(ctx, mailbox, id, StateNotified, "", "")
	return err
}

// Ack marks a message as done. note is a remark and did describes the action taken; both
// may be empty.
func (h *Host) Ack(ctx context.Context, mailbox, id, note, did string) (m Message, err error) {
	m, _, err = h.markDelivery(ctx, mailbox, id, StateAcked, note, did)
	return m, err
}

// markDelivery commits a delivery's new state and wakes the daemon to send the receipt. It
// takes no write lock if the delivery has that state already.
func (h *Host) markDelivery(ctx context.Context, mailbox, id, state, note, did string) (m Message, changed bool, err error) {
	if wire.UTF16Len(note) > 500 || wire.UTF16Len(did) > 200 {
		return Message{}, false, fmt.Errorf("%w: --note must be at most 500 characters, and --did at most 200", ErrBadMail)
	}
	err = h.db.WriteIf(ctx, func(t *hostdb.Tx) (needed bool, err error) {
		if m, _, err = loadDelivery(t, mailbox, id); err != nil {
			return false, err
		}
		if state == StateRead { // an unreadable message can still be acked
			if err := m.checkReadable(); err != nil {
				return false, err
			}
		}
		return stateRank[state] > stateRank[m.State], nil
	}, func(t *hostdb.Tx) (err error) {
		m, changed, err = h.advanceDelivery(t, mailbox, id, state, note, did)
		return err
	})
	if changed {
		h.requestTick()
	}
	return m, changed, err
}

// loadDelivery returns a message in a mailbox, and the ID of the host that sent it. The message
// may be unreadable.
func loadDelivery(t *hostdb.Tx, mailbox, id string) (m Message, origin string, err error) {
	d, found, err := hostdb.FindDelivery(t, id, mailbox)
	if err != nil {
		return Message{}, "", err
	}
	if !found {
		return Message{}, "", fmt.Errorf("%s in the mailbox %s: %w", display.Line(id), mailbox, ErrNoMessage)
	}
	if m, err = messageIn(t, d); err != nil {
		return Message{}, "", err
	}
	m.fillListed(id, d.Envelope)
	return m, d.Origin, nil
}

// advanceDelivery raises a delivery to state and, in the same transaction, queues a receipt
// for the sending host. It changes nothing if the delivery is already in that state or a
// later one.
func (h *Host) advanceDelivery(t *hostdb.Tx, mailbox, id, state, note, did string) (m Message, changed bool, err error) {
	m, origin, err := loadDelivery(t, mailbox, id)
	if err != nil || stateRank[state] <= stateRank[m.State] {
		return m, false, err
	}
	m.State, m.Note, m.Did = state, note, did
	if err := hostdb.SetDeliveryState(t, id, mailbox, state, note, did); err != nil {
		return m, false, err
	}
	if err := hostdb.MarkMailboxUsed(t, mailbox); err != nil {
		return m, false, err
	}
	if state == StateAcked {
		m.LeasedUntil, m.RetryAt, m.Claims, m.Failures = time.Time{}, time.Time{}, 0, 0
		if err := hostdb.LeaseOn(id, mailbox).Delete(t); err != nil {
			return m, false, err
		}
	}
	if origin == "" {
		return m, true, nil
	}
	paired, err := isSenderPaired(t, m, origin)
	if err != nil {
		return m, false, err
	}
	if !paired {
		return m, true, nil
	}
	err = h.queueLaterReceipt(t, id, origin, wire.Receipt{
		Msg: wireID(id), Recipient: mailbox + "@" + h.Name(), State: state, At: time.UnixMilli(t.Now), Note: note, Did: did,
	}, mailbox)
	return m, err == nil, err
}

// storeMessage stores an envelope with its plaintext body under id, and delivers it to the
// mailboxes. origin is the ID of the sending host, or "" for this host.
func (h *Host) storeMessage(t *hostdb.Tx, id string, e wire.Envelope, opened []byte, origin string, mailboxes []string, overRelay bool) error {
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
func (e *env) alertAddress() string { return "agentmbx@" + e.self.Name() }

func (h *Host) storeAlert(t *hostdb.Tx, mailbox, subject, body string) error {
	_, err := h.storeAlertWithID(t, mailbox, "", subject, body)
	return err
}

func (h *Host) storeAlertWithID(t *hostdb.Tx, mailbox, thread, subject, body string) (id string, err error) {
	e := wire.Envelope{
		V: 3, ID: wire.NewID(time.UnixMilli(t.Now)), TS: wire.FormatTime(time.UnixMilli(t.Now)), From: h.alertAddress(),
		To: []string{mailbox + "@" + h.Name()}, Kind: "alert", Subject: wire.TruncateUTF16(display.Line(subject), 200), Body: body,
		Thread: thread, Refs: []string{}, Meta: emptyMeta(),
	}
	env, err := wire.Marshal(e)
	if err != nil {
		return "", err
	}
	return e.ID, h.storeMessage(t, e.ID, e, env, "", []string{mailbox}, false)
}

func emptyMeta() wire.Meta {
	return wire.Meta{Mentions: []string{}, Directives: []string{}, Tags: []string{}, TaskRefs: []string{}}
}

// MailboxesWith returns the names of the local mailboxes that hold the message id.
func (h *Host) MailboxesWith(ctx context.Context, id string) (boxes []string, err error) {
	return h.db.Load(ctx, hostdb.MailboxesWith, id)
}

// MailboxesWithOpenMail returns the names of the mailboxes that hold a message that is neither acked nor withheld.
func (h *Host) MailboxesWithOpenMail(ctx context.Context) ([]string, error) {
	if err := h.catchUpOnRemovals(ctx); err != nil {
		return nil, err
	}
	return h.db.ReadValue(ctx, hostdb.MailboxesWithOpenMail)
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
	err = h.db.Write(ctx, func(t *hostdb.Tx) error {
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

func (h *Host) prunedMailboxes(t *hostdb.Tx, e wire.Envelope, origin string) ([]string, error) {
	boxes, known, err := hostdb.PrunedMailboxes(t, e.ID, origin)
	if err != nil || known {
		return boxes, err
	}
	return h.localRecipients(t, e)
}
