package hostdb

import (
	"context"
	"fmt"
	"math"
	"strings"
)

// PruneCounts counts the messages that Prune removed, and those that it kept because they await
// delivery or an ack.
type PruneCounts struct{ Removed, Waiting, Open int64 }

// Prune removes the finished messages from before the time cut, keeps their IDs, and shrinks the file.
func (d *DB) Prune(ctx context.Context, cut int64) (out PruneCounts, err error) {
	const (
		waiting = `EXISTS (SELECT 1 FROM outbox o WHERE o.msg = m.id)
			OR EXISTS (SELECT 1 FROM relay_sent s WHERE s.msg = m.id AND s.state IN ('relay-accepted', 'repush'))`
		open = `EXISTS (SELECT 1 FROM deliveries d WHERE d.msg = m.id AND d.state <> 'acked')`
	)
	err = d.Read(ctx, func(t *Tx) error {
		_, err := t.Get(`SELECT coalesce(sum(w), 0), coalesce(sum(NOT w AND o), 0) FROM (SELECT (`+waiting+`) AS w, (`+open+`) AS o FROM messages m WHERE m.at < ?)`,
			[]any{cut}, &out.Waiting, &out.Open)
		return err
	})
	var lastAt, lastN int64 // cursor, so that kept messages are scanned only once
	for more := true; err == nil && more; {
		err = d.Write(ctx, func(t *Tx) error {
			type message struct{ id, origin string }
			batch, err := Collect(t, func(m *message) []any { return []any{&m.id, &m.origin, &lastAt, &lastN} },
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
	return out, d.shrink(ctx)
}

func pruneMessage(t *Tx, id, origin string) error {
	wireID, _, _ := strings.Cut(id, "@") // see LocalMessageID
	err := t.Exec("INSERT OR REPLACE INTO pruned_ids (id, origin, at, mailboxes) SELECT ?, ?, ?, group_concat(mailbox, ' ') FROM deliveries WHERE msg = ?",
		wireID, origin, t.Now, id)
	if err != nil {
		return err
	}
	return t.ExecAll([]string{deleteMailFacts, "DELETE FROM relay_sent WHERE msg = ?", "DELETE FROM wires WHERE msg = ?", "DELETE FROM messages WHERE id = ?"}, id)
}

// shrink returns free pages to the file system. The first call rewrites the file
// to switch on incremental vacuum. Later calls work in short steps, so that a
// running daemon can write in between.
func (d *DB) shrink(ctx context.Context) error {
	run := func(script string) error {
		d.writing.Lock()
		defer d.writing.Unlock()
		if _, err := d.writer.raw.ExecContext(ctx, script); err != nil {
			return fmt.Errorf("the messages were removed, but host.db was not compacted: %w", translateError(err))
		}
		return nil
	}
	for last := math.MaxInt; ; {
		var free, mode int
		err := d.Write(ctx, func(t *Tx) error {
			_, err := t.Get("SELECT * FROM pragma_freelist_count, pragma_auto_vacuum", nil, &free, &mode)
			if err != nil || mode == 0 {
				return err
			}
			return t.Each("PRAGMA incremental_vacuum(2048)", nil, func(func(...any) error) error { return nil })
		})
		if err == nil && free > 0 && mode == 0 {
			err = run("PRAGMA auto_vacuum = incremental; PRAGMA temp_store = file; VACUUM; PRAGMA temp_store = memory")
		}
		if err != nil {
			return err
		}
		if free == 0 || free >= last {
			return run("PRAGMA wal_checkpoint(TRUNCATE)")
		}
		last = free
	}
}

// PrunedMailboxes returns the mailboxes that had a pruned message. They are not known if it was
// pruned under schema 2.
func PrunedMailboxes(t *Tx, id, origin string) (mailboxes []string, known bool, err error) {
	names, err := Value[*string](t, "SELECT mailboxes FROM pruned_ids WHERE id = ? AND origin = ?", id, origin)
	if err != nil || names == nil {
		return nil, false, err
	}
	return strings.Fields(*names), true, nil
}

// WasSentAndPruned reports whether this host sent a message and has pruned it.
func WasSentAndPruned(t *Tx, msg string) (bool, error) {
	return t.Exists("SELECT 1 FROM pruned_ids WHERE id = ? AND origin = ''", msg)
}

// RememberID stores only the ID of a message that no mailbox received.
func RememberID(t *Tx, id, origin string) error {
	return t.Exec("INSERT INTO pruned_ids (id, origin, at, mailboxes) VALUES (?, ?, ?, '')", id, origin, t.Now)
}
