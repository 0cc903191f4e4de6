package tables

import (
	"bytes"
	"database/sql/driver"
	"encoding/json"
	"fmt"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay/store"
)

func (r Reader) Info() (in store.Info, err error) {
	read := func(row Row) error {
		if r.Conn.remote != nil {
			row[1] = MetaValue(row.Text(0), row[1])
		}
		switch row.Text(0) {
		case "relay_pubkey":
			in.RelayKey = row.Key(1)
		case "epoch":
			in.Epoch = row.Text(1)
		case "heartbeat":
			in.Heartbeat = row.Time(1)
		case "expiry_from":
			in.ExpiryFrom = row.Time(1)
		case "created_at":
			in.CreatedAt = row.Time(1)
		case "schema_version":
			in.Schema = int(row.Int(1))
		}
		return nil
	}
	if !r.Conn.Replaying() {
		err = r.Conn.Query(read, "SELECT k, v FROM meta")
	} else if err = r.Conn.Query(read, "SELECT k, v FROM meta WHERE k <> 'heartbeat' ORDER BY k"); err == nil { // these seldom change
		err = r.Conn.Query(read, "SELECT k, v FROM meta WHERE k = 'heartbeat'")
	}
	return in, err
}

func (t *Tx) SetEpoch(epoch string) error { return t.SetMeta("epoch", epoch) }

func (t *Tx) SetHeartbeat(at time.Time) error {
	clear(t.Conn.hosts.info)
	return t.Conn.writeScoped(func() error { return t.SetMeta("heartbeat", at) })
}

// SetMeta stores a value in the meta table.
func (t *Tx) SetMeta(k string, v any) error {
	if t.Conn.remote != nil {
		v = MetaBytes(bindValue(v))
	}
	return t.Conn.Run(upsert("meta", "k", "k, v"), k, v)
}

// MetaBytes converts a value of SQLite's meta table to the bytes that PostgreSQL stores.
func MetaBytes(v driver.Value) driver.Value {
	switch v := v.(type) {
	case int64:
		return strconv.AppendInt(nil, v, 10)
	case string:
		return []byte(v)
	}
	return v
}

// MetaValue reverses MetaBytes for the value of a key.
func MetaValue(k string, v driver.Value) driver.Value {
	b, ok := v.([]byte)
	if !ok || k == "relay_pubkey" {
		return v
	}
	if n, err := strconv.ParseInt(string(b), 10, 64); err == nil && k != "epoch" {
		return n
	}
	return string(b)
}

func (r Reader) State(name string) (value []byte, err error) {
	ok, err := r.Conn.One(func(row Row) { value = []byte(row.Text(0)) }, "SELECT value FROM state WHERE name = ?", name)
	return value, requireFound(ok, err)
}

func (r Reader) StateNames(prefix, after string, limit int) ([]string, error) {
	return r.Conn.Collect(func(row Row) string { return row.Text(0) },
		"SELECT name FROM state WHERE name > ? AND name < ? ORDER BY name LIMIT ?", after, prefix+string(utf8.MaxRune), limit)
}

func (r Reader) States(prefix, after string, limit int) ([]store.StateRow, error) {
	return r.Conn.Collect(func(row Row) store.StateRow { return store.StateRow{Name: row.Text(0), Value: []byte(row.Text(1))} },
		"SELECT name, value FROM state WHERE name > ? AND name < ? ORDER BY name LIMIT ?", after, prefix+string(utf8.MaxRune), limit)
}

func (t *Tx) SetState(name string, value []byte) (err error) {
	if value == nil {
		return t.Conn.Send("DELETE FROM state WHERE name = ?", name)
	}
	if bytes.IndexByte(value, 0) >= 0 { // SQLite's json_valid stops at a zero byte
		return t.Conn.recordFailure(fmt.Errorf("state %s is not valid JSON: it has a zero byte", name))
	}
	return t.Conn.Send(upsert("state", "name", "name, value"), name, string(value))
}

// SetJSON stores v as JSON in the state table.
func (t *Tx) SetJSON(name string, v any) error {
	value, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return t.SetState(name, value)
}
