package hostdb

import (
	"errors"
	"strings"
)

// A mailbox is new if arriving mail created it, and no local user has added it, sent from it
// or changed the state of a message in it. Its name may be a sender's typing mistake.
const newMailboxes = "SELECT m.name FROM mailboxes m JOIN facts f ON f.name = '" + newMailboxFact + "' || m.name WHERE NOT m.made"

// EnsureMailboxForMail creates a mailbox, marked as new, if it does not exist. It receives no
// mail for a bare name (one without @host), because any peer could have caused its creation.
func EnsureMailboxForMail(t *Tx, name string) error {
	n, err := t.ExecCount("INSERT INTO mailboxes (name, created_at, made) VALUES (?, ?, 0) ON CONFLICT DO NOTHING", name, t.Now)
	if err != nil || n == 0 {
		return err
	}
	return SetFact(t, newMailboxFact+name, "")
}

// MarkMailboxUsed records that a mailbox is no longer new.
func MarkMailboxUsed(t *Tx, name string) error {
	return deleteFact(t, newMailboxFact+name)
}

// IsNewMailbox reports whether a mailbox is new.
func IsNewMailbox(t *Tx, name string) (bool, error) {
	return t.Exists(newMailboxes+" AND m.name = ?", name)
}

// NewMailboxes returns the names of the new mailboxes, in order.
func NewMailboxes(t *Tx) ([]string, error) {
	return t.Column[string](newMailboxes + " ORDER BY m.name")
}

// EnsureMailbox creates a mailbox for a local user, or marks an existing one as theirs.
func EnsureMailbox(t *Tx, name string) error {
	return t.Exec(`INSERT INTO mailboxes (name, created_at, made) VALUES (?, ?, 1)
		ON CONFLICT (name) DO UPDATE SET made = 1 WHERE NOT made`, name, t.Now)
}

// WithoutUsingMailbox calls fn, which acks or replies for a mailbox automatically. That is no use by a local
// user, so a mailbox that only mail has created stays so, and a new one stays new.
func WithoutUsingMailbox(t *Tx, name string, fn func() error) error {
	made, errMade := MailboxesNamed(t, name)
	wasNew, errNew := IsNewMailbox(t, name)
	if err := errors.Join(errMade, errNew); err != nil {
		return err
	}
	if err := fn(); err != nil || len(made) > 0 {
		return err
	}
	if err := t.Exec("UPDATE mailboxes SET made = 0 WHERE name = ?", name); err != nil || !wasNew {
		return err
	}
	return SetFact(t, newMailboxFact+name, "")
}

// AddMailbox is like EnsureMailbox, and replaces the roles unless roles is empty.
func AddMailbox(t *Tx, name string, roles []string) error {
	if err := EnsureMailbox(t, name); err != nil || len(roles) == 0 {
		return err
	}
	return t.Exec("UPDATE mailboxes SET roles = ? WHERE name = ?", " "+strings.Join(roles, " ")+" ", name)
}

// Mailbox is a mailbox with its number of messages that are not acked.
type Mailbox struct {
	Name     string
	Roles    string // separated by spaces
	Open     int64
	Withheld int64 // not included in Open
}

// AllMailboxes returns the mailboxes, ordered by name.
func AllMailboxes(t *Tx) ([]Mailbox, error) {
	const count = "SELECT count(*) FROM deliveries d WHERE d.mailbox = m.name AND "
	return t.Collect(func(m *Mailbox) []any { return []any{&m.Name, &m.Roles, &m.Open, &m.Withheld} },
		"SELECT name, roles, ("+count+openForWorkers+"), ("+count+openButWithheld+") FROM mailboxes m ORDER BY name")
}

// MailboxesExcept returns the mailboxes of local users, apart from name.
func MailboxesExcept(t *Tx, name string) ([]string, error) {
	return t.Column[string]("SELECT name FROM mailboxes WHERE made AND name <> ? ORDER BY name", name)
}

// MailboxesNamed returns name if it is a local user's mailbox.
func MailboxesNamed(t *Tx, name string) ([]string, error) {
	return t.Column[string]("SELECT name FROM mailboxes WHERE made AND name = ?", name)
}

// MailboxesWithRole returns the mailboxes that have a role.
func MailboxesWithRole(t *Tx, role string) ([]string, error) {
	return t.Column[string]("SELECT name FROM mailboxes WHERE made AND instr(roles, ?) ORDER BY name", " "+role+" ")
}

// MailboxExists reports whether there is a mailbox with this name.
func MailboxExists(t *Tx, name string) (bool, error) {
	return t.Exists("SELECT 1 FROM mailboxes WHERE name = ?", name)
}

// DeleteMailbox deletes a mailbox and its deliveries.
func DeleteMailbox(t *Tx, name string) error {
	made, err := MailboxesNamed(t, name)
	if err == nil && len(made) > 0 {
		err = SetFact(t, removedMailboxFact+name, "")
	}
	if err != nil {
		return err
	}
	return t.execAll([]string{"DELETE FROM deliveries WHERE mailbox = ?", "DELETE FROM mailboxes WHERE name = ?"}, name)
}

// WasMailboxRemoved reports whether a local user's mailbox was removed, and no local user has created it again.
func WasMailboxRemoved(t *Tx, name string) (bool, error) {
	made, err := MailboxesNamed(t, name)
	if err != nil || len(made) > 0 {
		return false, err
	}
	return hasFact(t, removedMailboxFact+name)
}

// MailboxesWithOpenMail returns the mailboxes that have a message that is neither acked nor withheld.
func MailboxesWithOpenMail(t *Tx) ([]string, error) {
	return t.Column[string]("SELECT name FROM mailboxes WHERE EXISTS (SELECT 1 FROM deliveries d WHERE mailbox = name AND " + openForWorkers + ") ORDER BY name")
}

// IsKnownPeerMailbox reports whether a current peer has sent a receipt or a message from a mailbox
// with this name. A mistyped name can cause a receipt with the note newMailboxNote, and the ack and
// reply of a stop, so those do not count. A real reply comes with a receipt.
func IsKnownPeerMailbox(t *Tx, name, newMailboxNote string) (bool, error) {
	return t.Exists(`SELECT 1 FROM confirmations c CROSS JOIN peers p ON p.fold = c.fold
			WHERE instr(c.recipient, ?1) = 1 AND c.note <> ?2 AND c.did <> ?3
		UNION ALL
		SELECT 1 FROM messages m CROSS JOIN peers p ON p.fold = m.origin WHERE instr(m.sender, ?1) = 1 AND m.kind <> 'reply'`,
		name+"@", newMailboxNote, StoppedBySender)
}
