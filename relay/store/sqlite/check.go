package sqlite

import (
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// Check verifies the store's consistency in one snapshot. It runs SQLite's integrity and
// foreign key checks, recounts every counter and compares the sender lists with their
// index. It reads the whole database.
func (s *Store) Check(ctx context.Context) error {
	return s.readAll(ctx, func(c *tables.Conn) error { return dbfile.Check(c, 0) })
}

// readAll runs fn over one snapshot, on a connection that sorts on disk.
func (s *Store) readAll(ctx context.Context, fn func(*tables.Conn) error) error {
	return s.View(ctx, func(store.Reader) (err error) { // hold a reader slot, so that Close waits
		c, err := dbfile.Open(s.path, "ro", checkPragmas)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, c.Close()) }()
		defer func() { s.recordDamage(err) }()
		return s.withSnapshot(c, func(store.Reader) error {
			return c.During(ctx, func() error { return fn(c) })
		})
	})
}

// checkPragmas configure the separate connection that readAll opens. Sorting uses temporary
// files, because the data to sort grows with the store.
var checkPragmas = []string{"query_only(on)", "busy_timeout(5000)", "trusted_schema(off)", "temp_store(file)", "cache_size(-4096)"}
