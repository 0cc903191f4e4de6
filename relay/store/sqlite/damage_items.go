package sqlite

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var (
	_ store.ItemScanner = (*Store)(nil)
	_ store.DamageTx    = (*tx)(nil)
)

// scanBytes is how much mail ScanItems reads in one snapshot.
const scanBytes = 2 << 20

// ScanItems implements store.ItemScanner. It uses short snapshots with pauses between
// them, so it neither pins the WAL nor delays other readers.
func (s *Store) ScanItems(ctx context.Context, damaged func(store.Item) error) error {
	for _, held := range []bool{false, true} {
		if err := s.scanTable(ctx, held, damaged); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) scanTable(ctx context.Context, held bool, damaged func(store.Item) error) error {
	var after, last int64 // rowids; mail that arrives during the scan is left out
	err := s.View(ctx, func(r store.Reader) error {
		_, err := r.(reader).c.one(func(r row) { last = r.int(0) }, "SELECT max(rowid) FROM "+table(held))
		return err
	})
	for err == nil && after < last {
		began := time.Now()
		var list []store.Item
		err = s.View(ctx, func(r store.Reader) (err error) {
			list, after, err = r.(reader).damagedItems(held, after, last)
			return err
		})
		for i := 0; err == nil && i < len(list); i++ {
			err = damaged(list[i])
		}
		if err == nil && after < last {
			err = yield(ctx, time.Since(began))
		}
	}
	return err
}

// damagedItems checks about scanBytes of the rows in (after, last] and returns the
// rowid through which it has checked.
func (r reader) damagedItems(held bool, after, last int64) (list []store.Item, through int64, err error) {
	size := 0
	err = r.c.query(func(row row) error {
		it := item(row)
		it.Held, it.Wire, through = held, row.bytes(10), max(after+1, row.int(11))
		size += len(it.Wire)
		if !it.Intact() {
			it.Wire = nil
			list = append(list, it)
		}
		if size >= scanBytes {
			return errStop
		}
		return nil
	}, "SELECT "+itemColumns+", wire, rowid FROM "+table(held)+" WHERE rowid > ? AND rowid <= ? ORDER BY rowid", after, last)
	if err == errStop {
		return list, through, nil
	}
	return list, last, err
}

const byItemKey = " WHERE target_pubkey = ? AND seq = ?"

func (t *tx) QuarantineDamaged(it store.Item, at time.Time) (damaged bool, err error) {
	// The writer's cache may still hold the pages as they were before the damage.
	if _, err := t.c.exec("PRAGMA shrink_memory"); err != nil {
		return false, err
	}
	held := it.Held
	ok, err := t.c.one(func(r row) { it = item(r); it.Wire = r.bytes(10) },
		"SELECT "+itemColumns+", wire FROM "+table(held)+byItemKey, it.Target, it.Seq)
	if err := found(ok, err); err != nil || it.Intact() {
		return false, err
	}
	reason := fmt.Sprintf("damaged on disk: it does not match the SHA-256 %x that it was accepted with", it.Hash)
	it.Size = int64(len(it.Wire)) // what the counters were charged, even if the column is what changed
	if !held {
		// No check for free space: the queue must go on, since its acks free the disk.
		if _, err := t.c.exec("UPDATE items SET bytes = ?"+byItemKey, it.Size, it.Target, it.Seq); err != nil {
			return false, err
		}
		if err := t.putAside(it, at, store.ActorIntegrity, reason); err != nil {
			return false, err
		}
	}
	_, err = t.c.exec("UPDATE quarantine SET wire_hash = ?, bytes = ?, actor = ?, reason = ?"+byItemKey,
		wire.Hash(it.Wire), it.Size, store.ActorIntegrity, reason, it.Target, it.Seq)
	return err == nil, err
}

func (t *tx) ForgetItem(it store.Item) error {
	senders, err := t.everyKey(it.Sender, formerKeys)
	if err != nil {
		return err
	}
	for _, sender := range append(senders, it.Sender) {
		if _, err := t.c.exec("DELETE FROM dedup"+byDedupKey+" AND seq = ?", sender, it.ID, it.Target, it.Seq); err != nil {
			return err
		}
	}
	return nil
}
