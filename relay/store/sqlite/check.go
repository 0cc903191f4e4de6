package sqlite

import (
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// Check compares the store with itself over one snapshot: SQLite's integrity
// and foreign keys, every counter with a full count, sender lists with their
// index. It reads everything.
func (s *Store) Check(ctx context.Context) error {
	return s.readAll(ctx, func(c *conn) error { return dbfile.Check(c, 0) })
}

// readAll runs fn over one snapshot, on a connection that sorts on disk.
func (s *Store) readAll(ctx context.Context, fn func(*conn) error) error {
	return s.View(ctx, func(store.Reader) (err error) { // a reader's place, so that Close waits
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

// checkPragmas are for a connection of its own: what has to be sorted grows with
// the store, and goes to disk.
var checkPragmas = []string{"query_only(on)", "busy_timeout(5000)", "trusted_schema(off)", "temp_store(file)", "cache_size(-4096)"}
