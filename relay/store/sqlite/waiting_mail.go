package sqlite

import (
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/merge"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// This file reads the mail that a relay copies to its bucket, and merges such a copy.

const selectWaiting = "SELECT " + tables.ItemColumns + ", wire, 0 FROM items WHERE target_pubkey = ?1 AND seq > ?2 UNION ALL " +
	"SELECT " + tables.ItemColumns + ", wire, 1 FROM quarantine WHERE target_pubkey = ?1 AND seq > ?2 ORDER BY seq"

// WaitingMail calls each for the queued and held items of a target whose seq exceeds after, in order
// and with their wire bytes, until it returns false.
func WaitingMail(r store.Reader, target wire.PublicKey, after int64, each func(store.Item) bool) error {
	err := tables.ReaderOf(r).Conn.Query(func(row tables.Row) error {
		it := tables.ItemWithWireOf(row)
		if it.Held = row.Int(11) == 1; !each(it) {
			return tables.ErrStop
		}
		return nil
	}, selectWaiting, target, after)
	if errors.Is(err, tables.ErrStop) {
		return nil
	}
	return err
}

const (
	selectFirstExpiry = "SELECT min(at) FROM (" +
		"SELECT min(expires_at) AS at FROM items WHERE expires_at IS NOT NULL AND kind <> ?1 UNION ALL " +
		"SELECT min(expires_at) FROM quarantine WHERE expires_at IS NOT NULL AND kind <> ?1)"
	selectAnyWaiting = "SELECT EXISTS (SELECT 1 FROM items WHERE kind <> ?1) OR EXISTS (SELECT 1 FROM quarantine WHERE kind <> ?1)"
)

// FirstExpiry reports whether there are queued or held items other than expiry notices, and returns when
// the first of them expires. That is the zero time if none does.
func FirstExpiry(r store.Reader) (first time.Time, waiting bool, err error) {
	err = tables.ReaderOf(r).Conn.Query(func(row tables.Row) error {
		first, waiting = row.Time(0), row.Int(1) == 1
		return nil
	}, "SELECT ("+selectFirstExpiry+"), ("+selectAnyWaiting+")", store.KindExpired)
	return first, waiting, err
}

// MergeMail queues items from the bucket in an open store, as a restore would, and returns those that it
// lacked. It skips mail that has expired or was purged, and holds what an operator has held or discarded.
// It ignores the quotas and the free space. The store must already have the bucket's revocations.
func MergeMail(tx store.Tx, items []store.Item, at time.Time) (added []store.Item, err error) {
	return merge.IntoOpenStore(tables.TxOf(tx), items, at)
}
