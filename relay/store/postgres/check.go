package postgres

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// Check implements [store.Store].
func (s *Store) Check(ctx context.Context) error {
	if err := s.scans.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.scans.Release(1)
	return s.viewUnlimited(ctx, idleCopy, func(v *viewer) error {
		s.readState(v.session, new(writerRow), nil)
		faults, err := tables.CheckRows(v.conn, 0)
		if err != nil {
			return err
		}
		return tables.Tag(errors.Join(faults...), store.ErrDamaged)
	})
}

// scanRows is how many items ScanItems checks in one snapshot.
const scanRows = 500

// ScanItems implements [store.Store]. The server computes the hashes.
func (s *Store) ScanItems(ctx context.Context, damaged func(store.Item) error) error {
	for _, held := range []bool{false, true} {
		var after store.Item
		for n := scanRows; n == scanRows; {
			var list []store.Item
			n = 0
			if err := s.View(ctx, func(r store.Reader) error {
				return r.(reader).Conn.Query(func(row tables.Row) error {
					after = tables.ItemOf(row)
					n++
					after.Held = held
					if row.Int(10) == 0 {
						list = append(list, after)
					}
					return nil
				}, "SELECT "+tables.ItemColumns+", sha256(wire) = wire_hash AND length(wire) = bytes FROM "+tables.ItemTable(held)+
					" WHERE (target_pubkey, seq) > (?, ?) ORDER BY target_pubkey, seq LIMIT ?", after.Target, after.Seq, scanRows)
			}); err != nil {
				return err
			}
			for _, it := range list {
				if err := damaged(it); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// Size implements [store.Store]. The server does not report its free disk space, so Free
// and Disk are 0. Low is set for a minute after a write found the disk full.
func (s *Store) Size(ctx context.Context) (z store.Size, err error) {
	full := s.fullAt.Load()
	z.Low = full != nil && time.Since(*full) < time.Minute
	read := func(size string) error {
		return s.View(ctx, func(r store.Reader) error {
			_, err := r.(reader).Conn.One(func(row tables.Row) { z.Data = row.Int(0) }, selectSize(size))
			return err
		})
	}
	if err = read("pg_total_relation_size(oid)"); errors.Is(err, ErrRejected) {
		err = read(estimatedSize)
	}
	return z, err
}

// estimatedSize is a table's size at its last vacuum, for a server that withholds the size functions.
const estimatedSize = "8192.0 * (1 + relpages + coalesce((SELECT relpages FROM pg_class toast WHERE toast.oid = c.reltoastrelid), 0))"

// selectSize returns a query for the sum of an expression over the store's tables.
func selectSize(size string) string {
	return "SELECT CAST(sum(" + size + ") AS bigint) FROM pg_class c WHERE relnamespace = CAST('" + schema + "' AS regnamespace) AND relkind = 'r'"
}

// Damage implements [store.Store]. The database server looks after its files.
func (*Store) Damage() error { return nil }
