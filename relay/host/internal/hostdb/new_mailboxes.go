package hostdb

// A mailbox is new if arriving mail created it, and no local user has added it, sent from it
// or changed the state of a message in it. Its name may be a sender's typing mistake.
const newMailboxes = "SELECT m.name FROM mailboxes m JOIN facts f ON f.name = 'new mailbox ' || m.name WHERE NOT m.made"

// EnsureMailboxForMail creates a mailbox, marked as new, if it does not exist.
func EnsureMailboxForMail(t *Tx, name string) error {
	n, err := t.ExecCount("INSERT INTO mailboxes (name, created_at, made) VALUES (?, ?, 0) ON CONFLICT DO NOTHING", name, t.Now)
	if err != nil || n == 0 {
		return err
	}
	return SetFact(t, "new mailbox "+name, "")
}

// MarkMailboxUsed records that a mailbox is no longer new.
func MarkMailboxUsed(t *Tx, name string) error {
	return t.Exec("DELETE FROM facts WHERE name = ?", "new mailbox "+name)
}

// IsNewMailbox reports whether a mailbox is new.
func IsNewMailbox(t *Tx, name string) (bool, error) {
	return t.Exists(newMailboxes+" AND m.name = ?", name)
}

// NewMailboxes returns the names of the new mailboxes, in order.
func NewMailboxes(t *Tx) ([]string, error) { return Column[string](t, newMailboxes+" ORDER BY m.name") }
