package tables

import (
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

func (r Reader) Log(op string, before int64, limit int) (list []store.Op, err error) {
	query, args := "SELECT id, at, op, receipt FROM ops WHERE id < ? ORDER BY id DESC LIMIT ?", []any{upperID(before), limit}
	if op != "" {
		query, args = "SELECT id, at, op, receipt FROM ops WHERE op = ? AND id < ? ORDER BY id DESC LIMIT ?", []any{op, upperID(before), limit}
	}
	err = r.Conn.Query(func(row Row) error {
		list = append(list, store.Op{ID: row.Int(0), At: row.Time(1), Op: row.Text(2), Receipt: []byte(row.Text(3))})
		return nil
	}, query, args...)
	return list, err
}

func (t *Tx) AppendLog(at time.Time, op string, receipt []byte) error {
	if _, err := t.Conn.Exec("INSERT INTO ops (at, op, receipt) VALUES (?, ?, ?)", at, op, string(receipt)); err != nil {
		return fmt.Errorf("log %s: %w", op, err)
	}
	_, err := t.Conn.Exec(`DELETE FROM ops WHERE op = ?1 AND id <=
		(SELECT id FROM ops WHERE op = ?1 ORDER BY id DESC LIMIT 1 OFFSET ?2)`, op, store.LogKeep)
	return err
}
