package tables

import (
	"slices"
	"strings"
	"sync"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var (
	upsertQueues   = forManyRows(upsert("seqs", "target_pubkey", "target_pubkey, next_seq, items, bytes, mib, held_items, held_bytes, oldest"))
	upsertShares   = forManyRows(upsert("shares", "target_pubkey, sender_pubkey", "target_pubkey, sender_pubkey, items, bytes"))
	upsertAccounts = forManyRows(upsert("accounts", "account", "account, items, bytes"))
)

// flush writes the changed counters. If a call flushes and then fails, revertCall also restores
// the stored values. Empty shares and accounts have no row.
func (c *counters) flush() error {
	db := c.r.Conn
	if err := db.Prefetch(func() {
		for k, v := range c.queues {
			_ = c.refreshOldest(k, v)
		}
	}); err != nil {
		return err
	}
	if err := db.writeScoped(c.flushQueues); err != nil {
		return err
	}
	if err := c.flushAll(c.shares, upsertShares(), func(rows *rowBatch, k shareKey, v *counter[store.Usage]) error {
		return c.writeIfChanged(v, func(u store.Usage) error {
			if u.Items == 0 {
				return db.Send("DELETE FROM shares WHERE target_pubkey = ? AND sender_pubkey = ?", k.target, k.sender)
			}
			return rows.addRow(k.target, k.sender, u.Items, u.Bytes)
		})
	}); err != nil {
		return err
	}
	if err := c.flushAll(c.accounts, upsertAccounts(), func(rows *rowBatch, k string, v *counter[store.Usage]) error {
		return c.writeIfChanged(v, func(u store.Usage) error {
			if u.Items == 0 {
				return db.Send("DELETE FROM accounts WHERE account = ?", k)
			}
			return rows.addRow(k, u.Items, u.Bytes)
		})
	}); err != nil {
		return err
	}
	return c.flushTotals()
}

func (c *counters) flushTotals() error {
	db := c.r.Conn
	update := "UPDATE totals SET value = ?2" + db.whereTotal()
	for name, total := range c.totals {
		if err := c.writeIfChanged(total, func(n int64) error { return db.Send(update, name, n) }); err != nil {
			return err
		}
	}
	return nil
}

func (c *counters) flushQueues() error {
	return c.flushAll(c.queues, upsertQueues(), func(rows *rowBatch, k wire.PublicKey, v *counter[queueRow]) error {
		if err := c.refreshOldest(k, v); err != nil {
			return err
		}
		return c.writeIfChanged(v, func(q queueRow) error {
			if q.nextSeq != v.stored.nextSeq || q.queuedCount() > v.stored.queuedCount() {
				c.r.Conn.changeQueue(k)
			}
			return putQueue(rows, k, q, v.stored)
		})
	})
}

// flushAll calls write for each counter of one table, and sends the rows that it added.
func (c *counters) flushAll[K, T comparable](all map[K]*counter[T], upserts manyRows, write func(*rowBatch, K, *counter[T]) error) error {
	rows := &rowBatch{conn: c.r.Conn, statements: upserts}
	for k, v := range all {
		if err := write(rows, k, v); err != nil {
			return err
		}
	}
	return rows.sendRows()
}

// putQueue writes a queue's row. On SQLite, assigning a column rewrites its indexes even
// if the value is the same, so oldest and mib are assigned only when one of them changes.
func putQueue(rows *rowBatch, target wire.PublicKey, q, was queueRow) (err error) {
	var oldest any // NULL while nothing is queued
	if q.queuedCount() > 0 {
		oldest = q.oldest
	}
	switch {
	case was.nextSeq == 0 || rows.conn.remote != nil:
		err = rows.addRow(target, q.nextSeq, q.Items, q.Bytes, q.MiB(), q.held.Items, q.held.Bytes, oldest)
	case q.MiB() != was.MiB() || q.oldest != was.oldest || (q.queuedCount() == 0) != (was.queuedCount() == 0):
		err = rows.conn.Send(`UPDATE seqs SET next_seq = ?, items = ?, bytes = ?, mib = ?, held_items = ?, held_bytes = ?, oldest = ?
			WHERE target_pubkey = ?`, q.nextSeq, q.Items, q.Bytes, q.MiB(), q.held.Items, q.held.Bytes, oldest, target)
	default:
		err = rows.conn.Send("UPDATE seqs SET next_seq = ?, items = ?, bytes = ?, held_items = ?, held_bytes = ? WHERE target_pubkey = ?",
			q.nextSeq, q.Items, q.Bytes, q.held.Items, q.held.Bytes, target)
	}
	return err
}

func (c *counters) writeIfChanged[T comparable](entry *counter[T], write func(T) error) error {
	if entry.value == entry.stored {
		return nil
	}
	if err := write(entry.value); err != nil {
		return err
	}
	was := entry.stored
	c.undo = append(c.undo, func() { entry.stored = was })
	entry.stored = entry.value
	return nil
}

// manyRows holds a statement for n rows at index n-1, up to remoteRows. PostgreSQL
// compiles a table's constraints for each statement, so one with many rows costs far less.
type manyRows []string

const remoteRows = 32

// forManyRows builds the statements on first use, because most commands open no store.
func forManyRows(statement string) func() manyRows {
	return sync.OnceValue(func() (list manyRows) {
		for n := 1; n <= remoteRows; n++ {
			list = append(list, repeatRow(statement, n))
		}
		return list
	})
}

// repeatRow returns statement with n copies of its row of placeholders.
func repeatRow(statement string, n int) string {
	head, rest, _ := strings.Cut(statement, "VALUES (")
	row, tail, _ := strings.Cut(rest, ")")
	return head + "VALUES " + strings.Repeat(", ("+row+")", n)[2:] + tail
}

// rowBatch upserts rows with different keys: on SQLite at once, and otherwise in sendRows.
type rowBatch struct {
	conn       *Conn
	statements manyRows
	rows       [][]any
}

func (b *rowBatch) addRow(row ...any) error {
	if b.conn.remote == nil {
		return b.conn.Send(b.statements[0], row...)
	}
	b.rows = append(b.rows, row)
	return nil
}

func (b *rowBatch) sendRows() error {
	for rows := range slices.Chunk(b.rows, len(b.statements)) {
		if err := b.conn.Send(b.statements[len(rows)-1], slices.Concat(rows...)...); err != nil {
			return err
		}
	}
	return nil
}
