package sqlite

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"

	"github.com/agentmbx/agentmbx/relay/internal/sqliteos"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// Check compares the store with itself over one snapshot: SQLite's integrity
// and foreign keys, every counter with a full count, sender lists with their
// index. It reads everything.
func (s *Store) Check(ctx context.Context) error {
	return s.readAll(ctx, func(c *conn) error { return check(c, 0) })
}

// readAll runs fn over one snapshot, on a connection that sorts on disk.
func (s *Store) readAll(ctx context.Context, fn func(*conn) error) error {
	return s.View(ctx, func(store.Reader) (err error) { // a reader's place, so that Close waits
		c, err := openConn(s.path, "ro", checkPragmas)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, c.Close()) }()
		defer func() { s.noteError(err) }()
		return s.snapshot(c, func(store.Reader) error {
			return c.During(ctx, func() error { return fn(c) })
		})
	})
}

// checkPragmas are for a connection of its own: what has to be sorted grows with
// the store, and goes to disk.
var checkPragmas = []string{"query_only(on)", "busy_timeout(5000)", "trusted_schema(off)", "temp_store(file)", "cache_size(-4096)"}

// check returns the inconsistencies in c's database. schema is 0 for the newest.
func check(c *conn, schema int) error {
	faults, err := checkPages(c)
	if err != nil {
		return err
	}
	more, err := tables.CheckRows(c, schema)
	return joinFaults(append(faults, more...), err)
}

// checkParallel is check on two connections to the same database, one core each.
func checkParallel(ctx context.Context, pages, rows *conn, schema int) error {
	ctx, cancel := context.WithCancel(ctx)
	var faults, more []error
	wait := background(func() error {
		return rows.During(ctx, func() (err error) { more, err = tables.CheckRows(rows, schema); return err })
	})
	defer func() { cancel(); _ = wait() }()
	if err := pages.During(ctx, func() (err error) { faults, err = checkPages(pages); return err }); err != nil {
		return err
	}
	err := wait()
	return joinFaults(append(faults, more...), err)
}

// background runs fn in a goroutine. wait returns its error, or repeats its panic.
func background(fn func() error) (wait func() error) {
	wait = sync.OnceValue(fn)
	go func() {
		defer func() { _ = recover() }()
		_ = wait()
	}()
	return wait
}

// joinFaults returns the result of a check that found faults and ended with err.
func joinFaults(faults []error, err error) error {
	return errors.Join(tables.Tag(errors.Join(faults...), ErrDamaged), err)
}

// errUnreadPages replaces the result of an integrity check during which a read failed.
var errUnreadPages = fmt.Errorf("read the database: %w; check the disk", syscall.EIO)

// checkPages runs SQLite's own checks.
func checkPages(c *conn) (faults []error, err error) {
	failedReads := sqliteos.FailedReads()
	err = c.Query(func(r row) error {
		if r.Text(0) != "ok" {
			faults = append(faults, fmt.Errorf("integrity: %s", r.Text(0)))
		}
		return nil
	}, "PRAGMA integrity_check")
	if (len(faults) > 0 || err != nil) && sqliteos.FailedReads() != failedReads {
		return nil, errUnreadPages
	}
	if err != nil {
		return nil, err
	}
	err = c.Query(func(r row) error {
		faults = append(faults, fmt.Errorf("foreign key: %v", []any{r}))
		return nil
	}, "PRAGMA foreign_key_check")
	return faults, err
}
