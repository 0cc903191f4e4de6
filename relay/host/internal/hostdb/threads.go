package hostdb

// Expressions for a row of messages, each of which has an index. They accept a damaged envelope.
const (
	envelopeJSON = "iif(json_valid(CAST(envelope AS TEXT)), CAST(envelope AS TEXT), NULL)"

	// threadID is the message's thread. A message without one starts its own.
	threadID = "coalesce(nullif(json_extract(" + envelopeJSON + ", '$.thread'), ''), substr(id, 1, 26))"

	// parentID is the message that it replies to, or NULL.
	parentID = "json_extract(" + envelopeJSON + ", '$.reply_to')"
)

// ThreadOf returns the thread of a message, or "" if the message is unknown.
func ThreadOf(t *Tx, msg string) (string, error) {
	return t.Value[string]("SELECT "+threadID+" FROM messages WHERE id = ?", msg)
}

// Thread returns up to limit messages of a thread in order of arrival, starting after the
// message after unless that is empty. Only those that s.Mailbox received have a mailbox and a state.
func (s Scope) Thread(t *Tx, thread, after string, limit int) ([]Delivery, error) {
	return t.Collect((*Delivery).columns, `SELECT m.id, m.origin, coalesce(d.mailbox, ''), m.envelope, m.at,
		coalesce(d.state, ''), coalesce(d.note, ''), coalesce(d.did, '')
		FROM messages m LEFT JOIN deliveries d ON d.msg = m.id AND d.mailbox = ?1
		WHERE `+threadID+" = ?3 AND m.n > coalesce((SELECT n FROM messages WHERE id = ?4), 0) AND "+s.condition()+" ORDER BY m.n LIMIT ?5",
		s.args(thread, after, limit)...)
}

// isProgressNote is true of a reply m that has the kind status and asks for no reply.
const isProgressNote = "(m.kind = 'status' AND json_extract(" + envelopeJSON + ", '$.needs_reply') IS NOT TRUE)"

// FirstReply returns the ID of a mailbox's first reply to its message msg, or "". It ignores
// progress notes, withheld mail, and replies from hosts and local mailboxes to which the message did not go.
func FirstReply(t *Tx, msg, mailbox string) (string, error) {
	return t.Value[string](`SELECT m.id FROM messages m CROSS JOIN deliveries d ON d.msg = m.id AND d.mailbox = ?2
		WHERE `+parentID+` = ?1 AND NOT `+isWithheld+`
		AND NOT `+isProgressNote+` AND iif(m.origin = '',
			EXISTS (SELECT 1 FROM deliveries WHERE msg = ?1 AND m.sender GLOB mailbox || '@*'),
			EXISTS (SELECT 1 FROM routes WHERE msg = ?1 AND fold = m.origin))
		ORDER BY m.n LIMIT 1`, msg, mailbox)
}
