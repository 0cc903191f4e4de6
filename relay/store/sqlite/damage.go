package sqlite

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// damageMarker is an empty file that records damage across restarts. It is not a row
// because a damaged database may refuse writes, and it is empty to fit on a full disk.
const damageMarker = "relay.damaged"

// Damage returns the first corruption error of any read or write, or nil. The error
// matches ErrDamaged. It persists until a restore, or until the store passes Check when it is opened.
func (s *Store) Damage() error {
	if err := s.damage.Load(); err != nil {
		return *err
	}
	return nil
}

// recordDamage records err if it shows corruption. Every statement's error comes here.
func (s *Store) recordDamage(err error) {
	if !Damaged(err) {
		return
	}
	first := tables.Tag(err, store.ErrDamaged)
	if !s.damage.CompareAndSwap(nil, &first) {
		return
	}
	s.log.Error("the database is damaged: run agentmbx relay restore latest --restart --force", "file", s.path, "err", err)
	f, err := safefile.OpenOwned(filepath.Join(s.dir, damageMarker), os.O_WRONLY|os.O_CREATE, 0o600)
	if err == nil {
		err = errors.Join(f.Close(), safefile.Sync(s.dir))
	}
	if err != nil {
		s.log.Warn("cannot record the damage; a restart clears it until it is found again", "err", err)
	}
}

// ClearDamage removes any record of damage in dir, so that the next start does not check the whole
// store. The caller holds the lock, and the store that is durably in place has passed its checks.
func ClearDamage(dir string, log *slog.Logger) {
	if err := os.Remove(filepath.Join(dir, damageMarker)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot remove the damage record; the next start checks the database again", "err", err)
	}
}

// recheckDamage checks the whole store if damage was recorded. However the file was
// repaired, passing the check clears the record.
func (s *Store) recheckDamage(ctx context.Context) error {
	marker := filepath.Join(s.dir, damageMarker)
	if _, err := os.Lstat(marker); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	s.log.Info("checking the database because damage was found earlier", "file", s.path)
	if err := s.Check(ctx); err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if !Damaged(err) { // keep the earlier finding until a check refutes it
			err = fmt.Errorf("damage was found earlier, and the database could not be checked again; fix this and restart before you restore: %w", dbfile.TranslateError(err, s.path))
		}
		s.recordDamage(tables.Tag(err, store.ErrDamaged))
		return nil
	}
	ClearDamage(s.dir, s.log)
	return nil
}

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
		last, err = r.(tables.Reader).Conn.Int("SELECT max(rowid) FROM " + tables.ItemTable(held))
		return err
	})
	for err == nil && after < last {
		began := time.Now()
		var list []store.Item
		err = s.View(ctx, func(r store.Reader) (err error) {
			list, after, err = damagedItems(r.(tables.Reader), held, after, last)
			return err
		})
		for i := 0; err == nil && i < len(list); i++ {
			err = damaged(list[i])
		}
		if err == nil && after < last {
			err = pauseAfterStep(ctx, time.Since(began))
		}
	}
	return err
}

// damagedItems checks about scanBytes of the rows in (after, last] and returns the
// rowid through which it has checked.
func damagedItems(r tables.Reader, held bool, after, last int64) (list []store.Item, through int64, err error) {
	size := 0
	err = r.Conn.Query(func(row tables.Row) error {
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
