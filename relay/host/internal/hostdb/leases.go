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

// Load returns the value, which is zero if the row does not exist.
func (f MailFact[T]) Load(t *Tx) (T, error) { return loadJSON[T](t, string(f), nil) }

// Save stores the value.
func (f MailFact[T]) Save(t *Tx, v T) error { return saveJSON(t, string(f), v) }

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
}

// Holds reports whether the lease applies at the time now.
func (l Lease) Holds(now int64) bool { return l.From <= now && now < l.Until }

// isLeased is Lease.Holds in SQL, for the mailbox ?1 and the time ?2. The lease must also match where.
func isLeased(msg, kind, where string) string {
	return "EXISTS (SELECT 1 FROM facts WHERE name = '" + mailPrefix + "' || " + msg + " || '" + kind + `' || ?1
		AND value ->> 'from' <= ?2 AND ?2 < value ->> 'until' AND ` + where + ")"
}

// mayBeAwaited is true of a message m for which the work on another message may be waiting. That is a
// reply or notice that asks for nothing, or any reply to a question from the mailbox ?1.
const mayBeAwaited = "(m.kind IN ('reply', 'status', 'alert') AND NOT coalesce(json_extract(" + envelopeJSON + `, '$.needs_reply'), false)
	OR EXISTS (SELECT 1 FROM (SELECT id AS question FROM messages WHERE origin = '' AND sender GLOB ?1 || '@*' AND kind <> 'reply')
		WHERE question = ` + parentID + "))"

// ClaimFilter selects the messages for Claimable.
type ClaimFilter struct {
	Mailbox string
	Thread  string // if not empty, only messages in it
	After   int64  // a position in the mailbox
	Client  string // include the replies that are leased to it

	// SkipAwaited leaves out each message that mayBeAwaited, for as long as an older message is leased.
	SkipAwaited bool
}

// Claimable returns the IDs of a mailbox's oldest messages that match f and are not acked, withheld or leased.
func Claimable(t *Tx, f ClaimFilter, limit int) ([]string, error) {
	olderIsLeased := "EXISTS (SELECT 1 FROM deliveries o WHERE o.mailbox = ?1 AND o.state <> 'acked' AND o.n < d.n AND " + isLeased("o.msg", leaseFact, "true") + ")"
	forAnother := "(value ->> 'client' IS NULL OR (?5 = '' AND value ->> 'client' <> ?6))"
	// CASE fixes the order of the tests, because the later ones parse the envelope.
	free := " ON d.msg = m.id WHERE d.mailbox = ?1 AND d.n > ?3 AND " + openForWorkers + " AND CASE" +
		" WHEN " + isLeased("d.msg", leaseFact, "true") + " THEN false" +
		" WHEN ?7 AND " + mayBeAwaited + " AND " + olderIsLeased + " THEN false" +
		" ELSE NOT " + isLeased(parentID, awaitedFact, forAnother) + " END"
	query := "SELECT m.id FROM deliveries d CROSS JOIN messages m" + free + " ORDER BY d.n LIMIT ?4"
	if f.Thread != "" {
		query = "SELECT m.id FROM messages m CROSS JOIN deliveries d" + free + " AND " + threadID + " = ?5 ORDER BY m.n LIMIT ?4"
	}
	return Column[string](t, query, f.Mailbox, t.Now, f.After, limit, f.Thread, f.Client, f.SkipAwaited)
}
