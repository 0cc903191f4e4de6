package hostdb

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
)

// PruneCounts counts the messages that Prune removed, and those that it kept because they await
// delivery or an ack.
type PruneCounts struct{ Removed, Waiting, Open int64 }

// Prune removes the finished messages from before the time cut, and keeps their IDs.
// After an error, Removed counts those that are gone.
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
	if err != nil {
		return out, err
	}
	type message struct {
		id, origin string
		at, n      int64
	}
	var last message // cursor, so that kept messages are scanned only once
	err = d.inBatches(ctx, 500, func(limit int) (more bool, err error) {
		var batch []message
		err = d.writeInReserve(ctx, func(t *Tx) (err error) {
			batch, err = Collect(t, func(m *message) []any { return []any{&m.id, &m.origin, &m.at, &m.n} },
				`SELECT m.id, m.origin, m.at, m.n FROM messages m WHERE m.at < ? AND (m.at, m.n) > (?, ?)
				AND NOT (`+waiting+`) AND NOT (`+open+`) ORDER BY m.at, m.n LIMIT ?`, cut, last.at, last.n, limit)
			if err != nil {
				return err
			}
			for _, m := range batch {
				if err := pruneMessage(t, m.id, m.origin); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil || len(batch) == 0 {
			return false, err
		}
		out.Removed += int64(len(batch))
		last = batch[len(batch)-1]
		return len(batch) == limit, nil
	})
	return out, err
}

// writeInReserve is Write, but does not make a new reserve from the space that was released for it.
func (d *DB) writeInReserve(ctx context.Context, fn func(t *Tx) error) error {
	return d.write(ctx, func() {}, fn)
}

// inBatches calls step until it has no more to do. It checkpoints the WAL before each call, so that
// all can use the same space, and halves size whenever a step does not fit on the disk.
func (d *DB) inBatches(ctx context.Context, size int, step func(size int) (more bool, err error)) error {
	mode := "PASSIVE"
	for {
		// If the checkpoint does not fit, the step may still fit in the WAL.
		if err := d.runScript(ctx, "PRAGMA wal_checkpoint("+mode+")"); err != nil && !sqlitefile.IsFull(err) {
			return err
		}
		more, err := step(size)
		if sqlitefile.IsFull(err) && size > 1 {
			size, mode = size/2, "RESTART" // waits for readers, which keep the WAL from being reused
			// Another process may have made a new reserve.
			if _, errRelease := ReleaseReserve(d.home); errRelease != nil {
				return errors.Join(err, errRelease)
			}
		} else if err != nil || !more {
			return err
		}
	}
}

// runScript runs statements that cannot be in a transaction.
func (d *DB) runScript(ctx context.Context, script string) error {
	d.writing.Lock()
	defer d.writing.Unlock()
	if err := errors.Join(d.File.Guard.Err(), d.CheckFiles()); err != nil {
		return err
	}
	err := d.writer.open()
	if err == nil {
		_, err = d.writer.raw.ExecContext(ctx, script)
	}
	return d.translateError(d.File.Guard.Explain(err))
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

// Shrink returns free pages to the file system. It works in short steps, so that a running daemon can
// write in between. A file from before version 0.12.0 must first be rewritten, to switch on incremental
// vacuum. If the disk has no space for that, Shrink returns false, and new mail reuses the pages.
func (d *DB) Shrink(ctx context.Context) (shrunk bool, err error) {
	var free, mode int
	last := math.MaxInt
	err = d.inBatches(ctx, 2048, func(pages int) (more bool, err error) {
		err = d.writeInReserve(ctx, func(t *Tx) error {
			_, err := t.Get("SELECT * FROM pragma_freelist_count, pragma_auto_vacuum", nil, &free, &mode)
			if err != nil || mode == 0 {
				return err
			}
			return t.Each(fmt.Sprintf("PRAGMA incremental_vacuum(%d)", pages), nil, func(func(...any) error) error { return nil })
		})
		if err != nil {
			return false, err
		}
		more = mode != 0 && free > 0 && free < last
		last = free
		return more, nil
	})
	if err != nil {
		return false, err
	}
	shrunk = true
	if free > 0 && mode == 0 {
		err = d.runScript(ctx, "PRAGMA auto_vacuum = incremental; PRAGMA temp_store = file; VACUUM")
		if sqlitefile.IsFull(err) {
			shrunk, err = false, nil
		}
	}
	return shrunk, errors.Join(err, d.runScript(context.WithoutCancel(ctx), "PRAGMA temp_store = memory; PRAGMA wal_checkpoint(TRUNCATE)"))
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
