package hostdb

// MailFact names a fact about a mailbox's work on a message. Its value is a T.
type MailFact[T any] string

func mailFact[T any](msg, kind, mailbox string) MailFact[T] {
	return MailFact[T](mailPrefix + msg + kind + mailbox)
}

// LeaseOn names the lease on a message in a mailbox.
func LeaseOn(msg, mailbox string) MailFact[Lease] { return mailFact[Lease](msg, leaseFact, mailbox) }

// LeaseOnReplies names the lease on the replies to a message that a mailbox sent.
func LeaseOnReplies(msg, mailbox string) MailFact[Lease] {
	return mailFact[Lease](msg, awaitedFact, mailbox)
}

// AnswerTo names a mailbox's newest reply to a message.
func AnswerTo(msg, mailbox string) MailFact[Answer] {
	return mailFact[Answer](msg, answerFact, mailbox)
}

// StopsOf names the number of times that the work on a message in a mailbox was stopped from outside.
func StopsOf(msg, mailbox string) MailFact[int] { return mailFact[int](msg, stopsFact, mailbox) }

// Load returns the value, which is zero if the row does not exist.
func (f MailFact[T]) Load(t *Tx) (T, error) { return t.loadJSON[T](string(f), nil) }

// Save stores the value.
func (f MailFact[T]) Save(t *Tx, v T) error { return t.saveJSON(string(f), v) }

// Delete deletes the row.
func (f MailFact[T]) Delete(t *Tx) error { return deleteFact(t, string(f)) }

const deleteMailFacts = "DELETE FROM facts WHERE name > '" + mailPrefix + "' || ?1 || ' ' AND name < '" + mailPrefix + "' || ?1 || '!'"

// moveAnswers gives one mailbox's answers to another, for the messages that the other lacks.
func moveAnswers(t *Tx, from, to string) error {
	return t.Exec(`UPDATE OR REPLACE facts SET name = substr(name, 1, length(name) - length(?1)) || ?2 WHERE name IN
		(SELECT '`+mailPrefix+`' || msg || '`+answerFact+`' || ?1 FROM deliveries d
		WHERE mailbox = ?1 AND NOT EXISTS (SELECT 1 FROM deliveries WHERE msg = d.msg AND mailbox = ?2))`, from, to)
}

// Answer is a reply and its destinations. It outlasts the reply, which may be pruned first.
type Answer struct {
	ID    string   `json:"id"`
	Local []string `json:"local"`
	Hosts []string `json:"hosts"`

	IsNote bool `json:"is_note,omitempty"` // it is a progress note that also acked the message
}

// Lease keeps mail from a mailbox's other workers between two times. Without the first, a lease
// that was taken while the clock was far ahead would hide the mail for that long.
type Lease struct {
	From   int64 `json:"from"`
	Until  int64 `json:"until"`
	Claims int   `json:"claims"` // how often the message has been claimed

	// Client is set in a lease on replies that lets this client, and any reader of their thread, claim them.
	Client string `json:"client,omitempty"`

	// Worker is the ID of the worker's lock, if agentmbx work has taken or renewed the lease.
	Worker string `json:"worker,omitempty"`

	Failures int  `json:"failures,omitempty"` // how often the work on the message has failed and was postponed
	IsDelay  bool `json:"is_delay,omitempty"` // no worker has the message, which waits for its next attempt
}

// Holds reports whether the lease applies at the time now.
func (l Lease) Holds(now int64) bool { return l.From <= now && now < l.Until }
