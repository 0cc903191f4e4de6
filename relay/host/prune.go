package host

import (
	"context"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Pruned is the result of Prune.
type Pruned struct {
	Removed int64 `json:"removed"`
	Kept    struct {
		Outbox int64 `json:"outbox"` // still queued, or accepted by a relay and not confirmed
		Open   int64 `json:"open"`   // not acked in every local mailbox
	} `json:"kept"`
}

// Prune removes messages older than age that are acked in every local mailbox and are not
// awaiting delivery, and returns their space to the file system. It keeps their IDs
// permanently to detect duplicates, because a sender or relay can be restored from a backup
// of any age.
func (h *Host) Prune(ctx context.Context, age time.Duration) (out Pruned, err error) {
	const (
		waiting = `EXISTS (SELECT 1 FROM outbox o WHERE o.msg = m.id)
			OR EXISTS (SELECT 1 FROM relay_sent s WHERE s.msg = m.id AND s.state IN ('relay-accepted', 'repush'))`
		open = `EXISTS (SELECT 1 FROM deliveries d WHERE d.msg = m.id AND d.state <> 'acked')`
	)
	cut := h.now().Add(-age).UnixMilli()
	err = h.db.Read(ctx, func(t *tx) error {
		_, err := t.Get(`SELECT coalesce(sum(w), 0), coalesce(sum(NOT w AND o), 0) FROM (SELECT (`+waiting+`) AS w, (`+open+`) AS o FROM messages m WHERE m.at < ?)`,
			[]any{cut}, &out.Kept.Outbox, &out.Kept.Open)
		return err
	})
	var lastAt, lastN int64 // cursor, so that kept messages are scanned only once
	for more := true; err == nil && more; {
		err = h.db.Write(ctx, func(t *tx) error {
			type message struct{ id, origin string }
			batch, err := hostdb.Collect(t, func(m *message) []any { return []any{&m.id, &m.origin, &lastAt, &lastN} },
				`SELECT m.id, m.origin, m.at, m.n FROM messages m WHERE m.at < ? AND (m.at, m.n) > (?, ?)
				AND NOT (`+waiting+`) AND NOT (`+open+`) ORDER BY m.at, m.n LIMIT 500`, cut, lastAt, lastN)
			if err != nil {
				return err
			}
			more = len(batch) == 500
			for _, m := range batch {
				if err := pruneMessage(t, m.id, m.origin); err != nil {
					return err
				}
			}
			out.Removed += int64(len(batch))
			return nil
		})
	}
	if err != nil {
		return out, err
	}
	return out, h.db.Shrink(ctx)
}

func pruneMessage(t *tx, id, origin string) error {
	err := t.Exec("INSERT OR REPLACE INTO pruned_ids (id, origin, at, mailboxes) SELECT ?, ?, ?, group_concat(mailbox, ' ') FROM deliveries WHERE msg = ?",
		wireID(id), origin, t.Now, id)
	if err != nil {
		return err
	}
	return t.ExecAll([]string{"DELETE FROM relay_sent WHERE msg = ?", "DELETE FROM wires WHERE msg = ?", "DELETE FROM messages WHERE id = ?"}, id)
}

func (h *Host) prunedMailboxes(t *tx, e wire.Envelope, origin string) ([]string, error) {
	var boxes *string
	if _, err := t.Get("SELECT mailboxes FROM pruned_ids WHERE id = ? AND origin = ?", []any{e.ID, origin}, &boxes); err != nil {
		return nil, err
	}
	if boxes == nil { // pruned under schema 2, which did not store mailboxes
		return h.localRecipients(t, e)
	}
	return strings.Fields(*boxes), nil
}
