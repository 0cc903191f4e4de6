package postgres

import (
	"cmp"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// sharedReader implements store.SharedReader.
type sharedReader struct {
	conn  *tables.Conn
	state *writerRow // zero until the transaction's first round trip
}

// Without its own method, a transaction would use that of the tables, which is for an unshared store.
var _ store.SharedReader = sharedReader{}

// tx is the store.Tx of an Update.
type tx struct {
	*tables.Tx
	sharedReader

	woken   map[wire.PublicKey]bool
	wokeAll bool

	routine       bool   // the current call was marked as routine
	routineWrites uint64 // how many of conn.Writes such calls made
}

// IsShared implements [store.Replication].
func (*Store) IsShared() bool { return true }

func (sharedReader) IsShared() bool { return true }

func (r sharedReader) loadState() error {
	if r.state.now.IsZero() {
		_, err := r.conn.Exists("SELECT")
		return err
	}
	return r.conn.Failed
}

func (r sharedReader) Now() (time.Time, error) {
	err := r.loadState()
	return r.state.now, err
}

func (r sharedReader) Lease() (store.Lease, error) {
	err := r.loadState()
	return r.state.lease, err
}

func (t *tx) SetLease(l store.Lease) error {
	l.Expires = l.Expires.Truncate(time.Millisecond)
	if !l.Expires.IsZero() {
		l.Expires = l.Expires.UTC()
	}
	t.state.lease = l
	return t.conn.Send("UPDATE writer SET lease_holder = ?, lease_term = ?, lease_expires = ?"+whereLocked, l.Holder, l.Term, l.Expires)
}

func (r sharedReader) queryEntries(kind, where string, args ...any) (list []store.Entry, err error) {
	return r.conn.Collect(func(row tables.Row) store.Entry {
		return store.Entry{Kind: kind, Key: row.Text(0), Value: row.Bytes(1), Expires: row.Time(2)}
	}, "SELECT key, value, expires FROM entries WHERE kind = ? AND "+where, append([]any{kind}, args...)...)
}

func (r sharedReader) Entry(kind, key string) (store.Entry, error) {
	if r.conn.Replaying() {
		return r.entryInParts(kind, key)
	}
	list, err := r.queryEntries(kind, "key = ?", key)
	if err == nil && len(list) == 0 {
		err = store.ErrNotFound
	}
	if err != nil {
		return store.Entry{}, err
	}
	return list[0], nil
}

// entryInParts reads a value's first JSON field, usually a time, apart from the rest, which
// seldom changes and so is seldom transferred; see tables.Conn.Replay.
func (r sharedReader) entryInParts(kind, key string) (e store.Entry, err error) {
	const comma, from = "position(CAST(',' AS bytea) IN value)", " FROM entries WHERE kind = ? AND key = ?"
	found, err := r.conn.One(func(row tables.Row) { e = store.Entry{Kind: kind, Key: key, Value: row.Bytes(0), Expires: row.Time(1)} },
		"SELECT substr(value, 1, "+comma+"), expires"+from, kind, key)
	if err != nil || !found {
		return e, cmp.Or(err, store.ErrNotFound)
	}
	_, err = r.conn.One(func(row tables.Row) { e.Value = append(e.Value, row.Bytes(0)...) }, "SELECT substr(value, "+comma+" + 1)"+from, kind, key)
	return e, err
}

func (r sharedReader) Entries(kind, after string, limit int) ([]store.Entry, error) {
	return r.queryEntries(kind, "key > ? ORDER BY key LIMIT ?", after, limit)
}

func (r sharedReader) ExpiryRange(kind string) (first, last time.Time, err error) {
	_, err = r.conn.One(func(row tables.Row) { first, last = row.Time(0), row.Time(1) }, "SELECT min(expires), max(expires) FROM entries WHERE kind = ?", kind)
	return first, last, err
}

func (t *tx) PutEntry(e store.Entry) error {
	return t.conn.Send(`INSERT INTO entries VALUES (?, ?, coalesce(?, CAST('' AS bytea)), ?)
		ON CONFLICT (kind, key) DO UPDATE SET value = excluded.value, expires = excluded.expires`, e.Kind, e.Key, e.Value, e.Expires.UnixMilli())
}

func (t *tx) RemoveEntry(kind, key string) error {
	return t.conn.Send("DELETE FROM entries WHERE kind = ? AND key = ?", kind, key)
}

func (t *tx) PruneEntries(kind string, before time.Time, limit int) (int64, error) {
	return t.conn.Exec(`DELETE FROM entries WHERE ctid = ANY (ARRAY
		(SELECT ctid FROM entries WHERE kind = ? AND expires < ? ORDER BY expires LIMIT ?))`, kind, before, limit)
}

func (t *tx) Wake(host wire.PublicKey) { t.woken[host] = true }
func (t *tx) WakeAll()                 { t.wokeAll = true }

// Place identifies the server, its timeline and the store's tables. It is the same for
// every replica, and differs for a copy made by a dump, a template, a promotion or a Neon branch.
func (r sharedReader) Place() (place string, err error) {
	_, err = r.conn.One(func(row tables.Row) { place = row.Text(0) }, `SELECT concat_ws('/',
		(SELECT oid FROM pg_database WHERE datname = current_database()), CAST(CAST('writer' AS regclass) AS oid), `+neonBranch+`)`)
	return r.state.server + "/" + place, err
}
