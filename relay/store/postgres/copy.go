package postgres

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// Copy writes a backup of one snapshot to path, in the format of [sqlite.Store.Copy].
// It does not block writers.
func (s *Store) Copy(ctx context.Context, path string, o sqlite.CopyOptions) error {
	if err := s.scans.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.scans.Release(1)
	size, err := s.Size(ctx)
	if err != nil {
		return err
	}
	return s.withSnapshot(ctx, func(c *pgx.Conn) error {
		return sqlite.BuildCopy(ctx, path, tableSource(c).WithProgress(size.Data, o.Progress), o)
	})
}

// RevocationRecord returns the store's revocation record, read from one snapshot.
func (s *Store) RevocationRecord(ctx context.Context) (rec revocation.Record, err error) {
	err = s.withSnapshot(ctx, func(c *pgx.Conn) (err error) {
		rec, err = sqlite.RevocationRecordOf(ctx, tableSource(c))
		return err
	})
	return rec, err
}

// RestoredPaths returns the values of MBX_RELAY_RESTORE_FROM that were restored, and when.
func (s *Store) RestoredPaths(ctx context.Context) (paths map[string]time.Time, err error) {
	err = s.withSnapshot(ctx, func(c *pgx.Conn) (err error) { paths, err = sqlite.RestoredPathsOf(ctx, tableSource(c)); return err })
	return paths, err
}
