package hostdb

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Delivery is a message in one mailbox.
type Delivery struct {
	Msg, Origin, Mailbox string
	Envelope             []byte
	StoredAt             time.Time
	State, Note, Did     string
}

const selectDeliveries = "SELECT m.id, m.origin, d.mailbox, m.envelope, m.at, d.state, d.note, d.did FROM deliveries d JOIN messages m ON m.id = d.msg "

func (d *Delivery) columns() []any {
	return []any{&d.Msg, &d.Origin, &d.Mailbox, &d.Envelope, scanMillis(&d.StoredAt), &d.State, &d.Note, &d.Did}
}

// FindDelivery returns a message if the mailbox has it.
func FindDelivery(t *Tx, msg, mailbox string) (d Delivery, found bool, err error) {
	found, err = t.Get(selectDeliveries+"WHERE d.msg = ? AND d.mailbox = ?", []any{msg, mailbox}, d.columns()...)
	return d, found, err
}

// PositionOf returns a message's position in a mailbox, or else among all messages. It is 0
// for an unknown message.
func PositionOf(t *Tx, mailbox, msg string) (n int64, found bool, err error) {
	found, err = t.Get("SELECT coalesce(d.n, m.n) FROM messages m LEFT JOIN deliveries d ON d.msg = m.id AND d.mailbox = ? WHERE m.id = ?", []any{mailbox, msg}, &n)
	return n, found, err
}

// LastPosition returns the position of a mailbox's newest message, or 0.
func LastPosition(t *Tx, mailbox string) (int64, error) {
	return t.Value[int64]("SELECT coalesce(max(n), 0) FROM deliveries WHERE mailbox = ?", mailbox)
}

// MailFilter selects some of a mailbox's messages.
type MailFilter string

// The filters.
const (
	AllMail      MailFilter = "true"
	OpenMail     MailFilter = openForWorkers
	WithheldMail MailFilter = openButWithheld
	NotWithheld  MailFilter = "NOT " + isWithheld
)

// EachDelivery calls fn for up to limit of a mailbox's messages after a position.
func EachDelivery(t *Tx, mailbox string, after int64, filter MailFilter, limit int, fn func(Delivery) error) error {
	where := "WHERE d.mailbox = ? AND d.n > ? AND " + string(filter)
	return t.Each(selectDeliveries+where+" ORDER BY d.n LIMIT ?", []any{mailbox, after, limit}, func(scan func(...any) error) error {
		var d Delivery
		if err := scan(d.columns()...); err != nil {
			return err
		}
		return fn(d)
	})
}

// CountDeliveries counts a mailbox's messages, and those of them that are not acked.
func CountDeliveries(t *Tx, mailbox string) (all, open int64, err error) {
	_, err = t.Get("SELECT count(*), coalesce(sum(state <> 'acked'), 0) FROM deliveries WHERE mailbox = ?", []any{mailbox}, &all, &open)
	return all, open, err
}

// SetDeliveryState stores the state of a message in a mailbox.
func SetDeliveryState(t *Tx, msg, mailbox, state, note, did string) error {
	return t.Exec("UPDATE deliveries SET state = ?, at = ?, note = ?, did = ? WHERE msg = ? AND mailbox = ?", state, t.Now, note, did, msg, mailbox)
}

// Deliver puts a stored message in a mailbox.
func Deliver(t *Tx, msg, mailbox string) error {
	t.Delivered = true
	return t.Exec("INSERT INTO deliveries (msg, mailbox, n, state, at) VALUES (?1, ?2, (SELECT n FROM messages WHERE id = ?1), 'delivered', ?3)", msg, mailbox, t.Now)
}

// MailboxesWith returns the mailboxes that have a message.
func MailboxesWith(t *Tx, msg string) ([]string, error) {
	return t.Column[string]("SELECT mailbox FROM deliveries WHERE msg = ? ORDER BY mailbox", msg)
}

// MoveDeliveries moves a mailbox's count messages to the end of another, so that a reader with
// a cursor there sees them. It takes their positions from the sequence that numbers new mail.
// A message that both mailboxes have is not moved.
func MoveDeliveries(t *Tx, from, to string, count int64) error {
	t.Delivered = true
	if err := moveAnswers(t, from, to); err != nil {
		return err
	}
	err := t.Exec(`UPDATE OR IGNORE deliveries SET mailbox = ?2, n = moved.position + (SELECT seq FROM sqlite_sequence WHERE name = 'messages')
		FROM (SELECT msg, row_number() OVER (ORDER BY n) AS position FROM deliveries WHERE mailbox = ?1) AS moved
		WHERE deliveries.msg = moved.msg AND mailbox = ?1`, from, to)
	if err != nil {
		return err
	}
	return t.Exec("UPDATE sqlite_sequence SET seq = seq + ? WHERE name = 'messages'", count)
}

// SetReceiptSeq stores the sequence number of a delivery's newest receipt.
func SetReceiptSeq(t *Tx, msg, mailbox string, seq int64) error {
	return t.Exec("UPDATE deliveries SET receipt = NULL, seq = ? WHERE msg = ? AND mailbox = ?", seq, msg, mailbox)
}

// HasNewerReceipt reports whether a delivery has a receipt after seq.
func HasNewerReceipt(t *Tx, msg, mailbox string, seq int64) (bool, error) {
	return t.Exists("SELECT 1 FROM deliveries WHERE msg = ? AND mailbox = ? AND seq > ?", msg, mailbox, seq)
}

// DeliveryStates returns the mailboxes that have a message, and the content of a receipt from each.
func DeliveryStates(t *Tx, id string) (boxes []string, receipts []wire.Receipt, err error) {
	err = t.Each("SELECT mailbox, state, at, note, did FROM deliveries WHERE msg = ?", []any{id}, func(scan func(...any) error) error {
		var r wire.Receipt
		var box string
		err := scan(&box, &r.State, scanMillis(&r.At), &r.Note, &r.Did)
		boxes, receipts = append(boxes, box), append(receipts, r)
		return err
	})
	return boxes, receipts, err
}

// CountUnacked counts the messages from other hosts that a mailbox has not acked.
func CountUnacked(t *Tx) (int64, error) {
	return t.Value[int64]("SELECT count(DISTINCT d.msg) FROM deliveries d JOIN messages m ON m.id = d.msg WHERE d.state <> 'acked' AND m.origin <> ''")
}
