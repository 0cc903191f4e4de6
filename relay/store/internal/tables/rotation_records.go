package tables

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// RotationColumns are the columns that RotationOf reads.
const RotationColumns = "old_pubkey, new_pubkey, host_name, record, at"

// RotationOf converts a row of RotationColumns.
func RotationOf(r Row) store.Rotation {
	return store.Rotation{Old: r.Key(0), New: r.Key(1), Name: r.Text(2), Record: r.Bytes(3), At: r.Time(4)}
}

func (r Reader) RecordedRotation(old wire.PublicKey) (store.Rotation, error) {
	return r.rotationIn("rotations", old)
}

func (r Reader) PublishedRotation(old wire.PublicKey) (store.Rotation, error) {
	return r.rotationIn("published_rotations", old)
}

func (r Reader) rotationIn(table string, old wire.PublicKey) (store.Rotation, error) {
	return r.Conn.findOne(RotationOf, "SELECT "+RotationColumns+" FROM "+table+" WHERE old_pubkey = ?", old)
}

// RecordRotation stores the record, withdraws the old key's encryption keys and
// extends the host's lineage.
func (t *Tx) RecordRotation(r store.Rotation) error {
	for _, q := range []string{"DELETE FROM enc_ads WHERE host_pubkey = ?", "DELETE FROM enc_ad_records WHERE host_pubkey = ?"} {
		if err := t.Conn.Send(q, r.Old); err != nil {
			return err
		}
	}
	if err := t.Conn.Send(upsert("rotations", "old_pubkey", RotationColumns),
		r.Old, r.New, r.Name, r.Record, r.At); err != nil {
		return err
	}
	if err := t.JoinLineages(r); err != nil {
		return err
	}
	l, err := t.lineageOf(r.New)
	if err != nil {
		return err
	}
	if err := t.counters.flush(); err != nil { // the next statement reads the shares
		return err
	}
	if err := t.Conn.Send(ClearIdleSenders+" AND lineage = ?", l.id); err != nil {
		return err
	}
	return t.movePublished(r.Old, l.current)
}

// movePublished counts a key's published rotations against its successor. If
// together they exceed the limit, those published first are kept.
func (t *Tx) movePublished(from, to wire.PublicKey) error {
	n, err := t.Conn.Exec("UPDATE published_rotations SET publisher = ? WHERE publisher = ?", to, from)
	if err != nil || n == 0 {
		return err
	}
	return t.Conn.Send("DELETE FROM published_rotations WHERE "+t.Conn.inSubquery("rowid",
		`SELECT rowid FROM published_rotations WHERE publisher = ? ORDER BY at, rowid LIMIT ? OFFSET ?`), to, math.MaxInt32, store.MaxPublishedRotations)
}

func (t *Tx) PublishRotations(host wire.PublicKey, links []store.Rotation) error {
	host, err := t.CurrentKey(host)
	if err != nil {
		return err
	}
	stored, err := t.Conn.Int("SELECT count(*) FROM published_rotations WHERE publisher = ?", host)
	if err != nil {
		return err
	}
	t.Prefetch(func() {
		for _, r := range links {
			_, _ = t.PublishedRotation(r.Old)
		}
	})
	var missing []store.Rotation // all are read first, because a write drops what was prefetched
	taken := map[wire.PublicKey]bool{}
	for _, r := range slices.Backward(links) {
		if stored+int64(len(missing)) >= store.MaxPublishedRotations {
			break
		}
		if _, err := t.PublishedRotation(r.Old); err == nil || taken[r.Old] {
			continue
		} else if !errors.Is(err, store.ErrNotFound) {
			return err
		}
		missing, taken[r.Old] = append(missing, r), true
	}
	for _, r := range missing {
		if !t.reserveSpace(int64(len(r.Record))) {
			return store.ErrFull
		}
		if err := t.Conn.Send("INSERT INTO published_rotations ("+RotationColumns+", publisher) VALUES (?, ?, ?, ?, ?, ?)",
			r.Old, r.New, r.Name, r.Record, r.At, host); err != nil {
			return err
		}
	}
	return nil
}

// chainQuery returns a query for the first ?2 keys after ?1 in a chain. next is an expression for the
// successor of a key, which is in place of %[1]s. UNION ends the query at a cycle.
func chainQuery(next string) string {
	return "SELECT * FROM (WITH RECURSIVE later(k) AS (SELECT " + fmt.Sprintf(next, "?1") +
		" UNION SELECT " + fmt.Sprintf(next, "k") + " FROM later WHERE k <> ?1) SELECT k FROM later WHERE k <> ?1 LIMIT ?2) later"
}

const (
	recordedSuccessor  = "(SELECT new_pubkey FROM rotations WHERE old_pubkey = %[1]s)"
	publishedSuccessor = "(SELECT new_pubkey FROM published_rotations WHERE old_pubkey = %[1]s)"
)

var (
	selectRotatedTo = chainQuery(recordedSuccessor)
	selectLaterKeys = chainQuery("coalesce(" + recordedSuccessor + ", " + publishedSuccessor + ")")
)

// RotatedTo follows a single chain, because a key is rotated only once.
func (r Reader) RotatedTo(key wire.PublicKey, limit int) ([]wire.PublicKey, error) {
	return r.Conn.Collect(KeyOf, selectRotatedTo, key, max(limit, 0))
}

// LaterKeys is like RotatedTo, but follows a published rotation where none is recorded.
func (r Reader) LaterKeys(key wire.PublicKey, limit int) ([]wire.PublicKey, error) {
	return r.Conn.Collect(KeyOf, selectLaterKeys, key, max(limit, 0))
}

// selectRotatedFrom is the loop of RotatedFrom in one statement, for PostgreSQL. A key has one
// successor, so every cycle passes through ?1.
const selectRotatedFrom = `SELECT * FROM (WITH RECURSIVE former(k) AS (SELECT CAST(?1 AS bytea) UNION ALL
	SELECT old_pubkey FROM former, LATERAL (SELECT old_pubkey FROM rotations WHERE new_pubkey = k AND old_pubkey <> ?1
	ORDER BY at DESC, old_pubkey DESC LIMIT ?2) r) SELECT k FROM former WHERE k <> ?1 LIMIT ?2) f`

func (r Reader) RotatedFrom(key wire.PublicKey, limit int) (keys []wire.PublicKey, err error) {
	if r.Conn.remote != nil {
		return r.Conn.Collect(KeyOf, selectRotatedFrom, key, max(limit, 0))
	}
	seen := map[wire.PublicKey]bool{key: true}
	for next := []wire.PublicKey{key}; len(next) > 0 && len(keys) < limit; next = next[1:] {
		err := r.Conn.Query(func(row Row) error {
			if k := row.Key(0); !seen[k] {
				seen[k] = true
				keys, next = append(keys, k), append(next, k)
			}
			return nil
		}, "SELECT old_pubkey FROM rotations WHERE new_pubkey = ? ORDER BY at DESC, old_pubkey DESC "+limitParameter, next[0], limit-len(keys))
		if err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// allKeysOf lists the current key of key's host, then its former keys. It follows at most
// limit rotations each way.
func (r Reader) allKeysOf(key wire.PublicKey, limit int) ([]wire.PublicKey, error) {
	later, err := r.RotatedTo(key, limit)
	if err != nil {
		return nil, err
	}
	if len(later) > 0 {
		key = later[len(later)-1]
	}
	former, err := r.RotatedFrom(key, limit)
	return append([]wire.PublicKey{key}, former...), err
}

// MemoizeAllKeys returns a function that lists the current and former keys of a key's host.
// It caches its results.
func (t *Tx) MemoizeAllKeys(limit int) func(wire.PublicKey) ([]wire.PublicKey, error) {
	return Memoize(func(key wire.PublicKey) ([]wire.PublicKey, error) { return t.allKeysOf(key, limit) })
}

// Memoize returns a function that calls read for a key only until it succeeds.
func Memoize[V any](read func(wire.PublicKey) (V, error)) func(wire.PublicKey) (V, error) {
	known := map[wire.PublicKey]V{}
	return func(key wire.PublicKey) (V, error) {
		if v, ok := known[key]; ok {
			return v, nil
		}
		v, err := read(key)
		if err == nil {
			known[key] = v
		}
		return v, err
	}
}

// HasSuccessor reports whether key has been rotated.
func (r Reader) HasSuccessor(key wire.PublicKey) (bool, error) {
	return r.Conn.Exists("SELECT 1 FROM rotations WHERE old_pubkey = ?", key)
}
