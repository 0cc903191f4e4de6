package sqlite

import (
	"context"
	"errors"
	"os"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/merge"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A restore reads the files of the store that it replaces. Only SQLite may open those of an open
// store, so a preview beside a relay uses these methods instead.

// PreviewRestore is like [PrepareRestore], but merges a snapshot of s. It does not block writers.
// The result lacks their later changes, so it must never replace the store.
func (s *Store) PreviewRestore(ctx context.Context, path string, o RestoreOptions) (result MergeResult, err error) {
	var mergeErr error // kept from readAll, which would take damage of the new file for its own
	err = s.readAll(ctx, func(c *tables.Conn) error {
		in, err := tables.Reader{Conn: c}.Info()
		if err == nil {
			result, mergeErr = merge.Run(ctx, path, "", &dbfile.File{Path: s.path, Conn: c, Info: in}, o)
		}
		return err
	})
	return result, errors.Join(mergeErr, tables.Tag(err, ErrReplaced))
}

// Signed is like [File.Signed], for a snapshot of s.
func (s *Store) Signed(ctx context.Context, each func(store.Signed) error) error {
	return s.readAll(ctx, func(c *tables.Conn) error {
		in, err := tables.Reader{Conn: c}.Info()
		if err != nil {
			return err
		}
		return (&dbfile.File{Path: s.path, Conn: c, Info: in}).EachSigned(ctx, each)
	})
}

// CopyForSalvage copies the pages of a snapshot, damaged or not, to a new file for [OpenSalvage].
// The caller removes the file, also after an error.
func (s *Store) CopyForSalvage(ctx context.Context, path string, progress func(done, total int64)) error {
	f, err := safefile.OpenOwned(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	err = s.readAll(ctx, func(c *tables.Conn) error {
		if _, err := c.Int("PRAGMA schema_version"); err != nil { // the first read takes the snapshot
			return err
		}
		return s.copyPages(ctx, c, path, f, progress)
	})
	return errors.Join(err, f.Close())
}

// FormerKeys is like the function [FormerKeys], but fails if the relay log is damaged.
func (s *Store) FormerKeys(ctx context.Context, key wire.PublicKey) ([]string, error) {
	var receipts []string
	err := s.View(ctx, func(r store.Reader) error {
		entries, err := r.Log("rekey", 0, store.LogKeep)
		for _, e := range entries {
			receipts = append(receipts, string(e.Receipt))
		}
		return err
	})
	return revocation.FormerKeysIn(receipts, key), err
}
