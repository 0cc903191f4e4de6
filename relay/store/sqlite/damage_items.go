package sqlite

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

var _ store.ItemScanner = (*Store)(nil)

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
	err := s.View(ctx, func(r store.Reader) (err error) {
		last, err = r.(reader).Conn.Int("SELECT max(rowid) FROM " + tables.ItemTable(held))
		return err
	})
	for err == nil && after < last {
		began := time.Now()
		var list []store.Item
		err = s.View(ctx, func(r store.Reader) (err error) {
			list, after, err = damagedItems(r.(reader), held, after, last)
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
func damagedItems(r reader, held bool, after, last int64) (list []store.Item, through int64, err error) {
	size := 0
	err = r.Conn.Query(func(row row) error {
		it := tables.ItemWithWireOf(row)
		it.Held, through = held, max(after+1, row.Int(11))
		size += len(it.Wire)
		if !it.Intact() {
			it.Wire = nil
			list = append(list, it)
		}
		if size >= scanBytes {
			return tables.ErrStop
		}
		return nil
	}, "SELECT "+tables.ItemColumns+", wire, rowid FROM "+tables.ItemTable(held)+" WHERE rowid > ? AND rowid <= ? ORDER BY rowid", after, last)
	if err == tables.ErrStop {
		return list, through, nil
	}
	return list, last, err
}
