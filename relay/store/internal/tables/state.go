package tables

import (
	"bytes"
	"encoding/json"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/store"
)

func (r Reader) State(name string) (value []byte, err error) {
	if name == store.StateHasPolicies {
		return r.anyPolicy()
	}
	ok, err := r.Conn.One(func(row Row) { value = []byte(row.Text(0)) }, "SELECT value FROM state WHERE name = ?", name)
	return value, found(ok, err)
}

// anyPolicy computes the value of [store.StateHasPolicies].
func (r Reader) anyPolicy() ([]byte, error) {
	if !r.hasPolicies() {
		return nil, store.ErrNotFound
	}
	ok, err := r.Conn.One(func(Row) {}, "SELECT kind FROM policies WHERE value IS NOT NULL LIMIT 1")
	return []byte("true"), found(ok, err)
}

func (t *Tx) SetState(name string, value []byte) (err error) {
	if value == nil {
		return t.Conn.Run("DELETE FROM state WHERE name = ?", name)
	}
	if bytes.IndexByte(value, 0) >= 0 { // SQLite's json_valid stops at a zero byte
		return t.Conn.fail(fmt.Errorf("state %s is not valid JSON: it has a zero byte", name))
	}
	return t.Conn.Run(upsert("state", "name", "name, value"), name, string(value))
}

// SetJSON stores v as JSON in the state table.
func (t *Tx) SetJSON(name string, v any) error {
	value, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return t.SetState(name, value)
}
