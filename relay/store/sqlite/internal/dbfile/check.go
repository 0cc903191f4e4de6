package dbfile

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

// Check returns the inconsistencies in c's database. schema is 0 for the newest.
func Check(c *tables.Conn, schema int) error { return Checker{Schema: schema}.Run(c) }

// Checker finds the inconsistencies in a database.
type Checker struct {
	Schema int // 0 for the newest
	// SkipDedup omits the dedup tables, which are most of an old store. It is for a database that
	// has passed a full check, and that only this program has written to since.
	SkipDedup bool
}

// Run returns the inconsistencies in c's database.
func (k Checker) Run(c *tables.Conn) error {
	faults, err := k.checkPages(c)
	if err != nil {
		return err
	}
	more, err := k.checkRows(c)
	return joinFaults(append(faults, more...), err)
}

// RunParallel is Run on two connections to the same database, one core each.
func (k Checker) RunParallel(ctx context.Context, pages, rows *tables.Conn) error {
	ctx, cancel := context.WithCancel(ctx)
	var faults, more []error
	wait := Background(func() error {
		return rows.During(ctx, func() (err error) { more, err = k.checkRows(rows); return err })
	})
	defer func() { cancel(); _ = wait() }()
	if err := pages.During(ctx, func() (err error) { faults, err = k.checkPages(pages); return err }); err != nil {
		return err
	}
	err := wait()
	return joinFaults(append(faults, more...), err)
}

// RunOnPrivate is RunParallel for a file that only c writes to, outside a transaction.
func (k Checker) RunOnPrivate(ctx context.Context, c *tables.Conn, path string) error {
	rows, err := OpenImmutable(path)
	if err != nil {
		return err
	}
	// SQLite tests CHECK constraints only on a connection that can write.
	return errors.Join(k.RunParallel(ctx, c, rows), rows.Close())
}

// CheckDedupConstraints tests the CHECK constraints of the newest schema's dedup rows. A check of
// a read-only file omits them, and so does one with SkipDedup.
func CheckDedupConstraints(c *tables.Conn) error {
	found, err := c.Exists(`SELECT 1 FROM dedup WHERE length(sender_pubkey) <> 32 OR length(target_pubkey) <> 32
		OR length(wire_hash) <> 32 OR outcome NOT IN ('expired', 'discarded', 'unknown')`)
	if found {
		return joinFaults([]error{errors.New("integrity: CHECK constraint failed in dedup")}, err)
	}
	return err
}

func (k Checker) checkRows(c *tables.Conn) (faults []error, err error) {
	if k.SkipDedup {
		return tables.CheckRowsExceptDedup(c, k.Schema)
	}
	return tables.CheckRows(c, k.Schema)
}

// Background runs fn in a goroutine. wait returns its error, or repeats its panic.
func Background(fn func() error) (wait func() error) {
	wait = sync.OnceValue(fn)
	go func() {
		defer func() { _ = recover() }()
		_ = wait()
	}()
	return wait
}

// joinFaults returns the result of a check that found faults and ended with err.
func joinFaults(faults []error, err error) error {
	return errors.Join(tables.Tag(errors.Join(faults...), store.ErrDamaged), err)
}

// ErrUnreadPages replaces the result of an integrity check during which a read failed.
var ErrUnreadPages = fmt.Errorf("read the database: %w; check the disk", syscall.EIO)

// checkPages runs SQLite's own checks.
func (k Checker) checkPages(c *tables.Conn) (faults []error, err error) {
	failedReads := sqliteos.FailedReads()
	faults, err = k.checkIntegrity(c)
	failed := len(faults) > 0 || err != nil
	if failed && sqliteos.FailedReads() != failedReads {
		return nil, ErrUnreadPages
	}
	if err != nil {
		return nil, err
	}
	err = c.Query(func(r tables.Row) error {
		faults = append(faults, fmt.Errorf("foreign key: %v", []any{r}))
		return nil
	}, "PRAGMA foreign_key_check")
	return faults, err
}

func (k Checker) checkIntegrity(c *tables.Conn) (faults []error, err error) {
	statements := []string{"PRAGMA integrity_check"}
	if k.SkipDedup { // the check of sqlite_schema covers the free pages
		statements, err = c.Collect(tables.TextOf, `SELECT 'PRAGMA integrity_check(sqlite_schema)'
			UNION ALL SELECT format('PRAGMA integrity_check(%Q)', name) FROM sqlite_schema
			WHERE type = 'table' AND name NOT IN ('dedup', 'dedup_prefixes')`)
		if err != nil {
			return nil, err
		}
	}
	for _, statement := range statements {
		if err := c.Query(func(r tables.Row) error {
			if r.Text(0) != "ok" {
				faults = append(faults, fmt.Errorf("integrity: %s", r.Text(0)))
			}
			return nil
		}, statement); err != nil {
			return faults, err
		}
	}
	return faults, nil
}
