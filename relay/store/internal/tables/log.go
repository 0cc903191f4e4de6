package tables

import (
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

const selectOps = "SELECT id, at, op, receipt FROM ops "

func opOf(row Row) store.Op {
	return store.Op{ID: row.Int(0), At: row.Time(1), Op: row.Text(2), Receipt: []byte(row.Text(3))}
}

func (r Reader) Log(op string, before int64, limit int) ([]store.Op, error) {
	if op == "" {
		return r.Conn.Collect(opOf, selectOps+"WHERE id < ? ORDER BY id DESC LIMIT ?", upperBound(before), limit)
	}
	return r.Conn.Collect(opOf, selectOps+"WHERE op = ? AND id < ? ORDER BY id DESC LIMIT ?", op, upperBound(before), limit)
}

// WholeLog returns every log entry, oldest first.
func (r Reader) WholeLog() ([]store.Op, error) { return r.Conn.Collect(opOf, selectOps+"ORDER BY id") }

func (t *Tx) AppendLog(at time.Time, op string, receipt []byte) error {
	if err := t.Conn.Run("INSERT INTO ops (at, op, receipt) VALUES (?, ?, ?)", at, op, string(receipt)); err != nil {
		return fmt.Errorf("log %s: %w", op, err)
	}
	return t.Conn.Run(`DELETE FROM ops WHERE op = ?1 AND id <=
		(SELECT id FROM ops WHERE op = ?1 ORDER BY id DESC LIMIT 1 OFFSET ?2)`, op, store.LogKeep)
}
