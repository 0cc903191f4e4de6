package hostdb

import "time"

// Delivery is a message in one mailbox.
type Delivery struct {
	Msg, Origin, Mailbox string
	Envelope             []byte
	StoredAt             time.Time
	State, Note, Did     string
}

const selectDeliveries = "SELECT m.id, m.origin, d.mailbox, m.envelope, m.at, d.state, d.note, d.did FROM deliveries d JOIN messages m ON m.id = d.msg "

func (d *Delivery) columns() []any {
	return []any{&d.Msg, &d.Origin, &d.Mailbox, &d.Envelope, ScanMillis(&d.StoredAt), &d.State, &d.Note, &d.Did}
}

// FindDelivery returns a message if the mailbox has it.
func FindDelivery(t *Tx, msg, mailbox string) (d Delivery, found bool, err error) {
	found, err = t.Get(selectDeliveries+"WHERE d.msg = ? AND d.mailbox = ?", []any{msg, mailbox}, d.columns()...)
	return d, found, err
}
