package hostdb

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// InsertMessage stores a message. opened is its envelope with the plaintext body.
func InsertMessage(t *Tx, id, origin string, e wire.Envelope, opened []byte) error {
	return t.Exec("INSERT INTO messages (id, origin, sender, subject, kind, at, envelope) VALUES (?, ?, ?, ?, ?, ?, ?)",
		id, origin, e.From, e.Subject, e.Kind, t.Now, opened)
}

// Envelope returns a stored message's envelope.
func Envelope(t *Tx, msg string) (env []byte, found bool, err error) {
	found, err = t.Get("SELECT envelope FROM messages WHERE id = ?", []any{msg}, &env)
	return env, found, err
}

// SenderAndSubject returns those fields of a stored message.
func SenderAndSubject(t *Tx, msg string) (sender, subject string, err error) {
	_, err = t.Get("SELECT sender, subject FROM messages WHERE id = ?", []any{msg}, &sender, &subject)
	return sender, subject, err
}

// OwnMessage is like Envelope for a message from this host, and also returns when it was stored.
func OwnMessage(t *Tx, msg string) (env []byte, at time.Time, found bool, err error) {
	found, err = t.Get("SELECT envelope, at FROM messages WHERE id = ? AND origin = ''", []any{msg}, &env, scanMillis(&at))
	return env, at, found, err
}

// LocalMessageID returns the local ID of a message from origin, and whether it was received
// before. If another host's message already has the ID, the local ID is id@origin.
// Otherwise one recipient of a message could block it at another by sending its own message
// with that ID first.
func LocalMessageID(t *Tx, id, origin string) (localID string, known bool, err error) {
	known, err = t.Get("SELECT id FROM messages WHERE id IN (?1, ?1 || '@' || ?2) AND origin = ?2", []any{id, origin}, &localID)
	if known || err != nil {
		return localID, known, err
	}
	if known, err = t.Exists("SELECT 1 FROM pruned_ids WHERE id = ? AND origin = ?", id, origin); err != nil {
		return "", false, err
	}
	taken, err := t.Exists("SELECT 1 FROM messages WHERE id = ?", id)
	if taken {
		id += "@" + origin
	}
	return id, known, err
}
