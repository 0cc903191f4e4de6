package dbfile

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"

	"github.com/agentmbx/agentmbx/relay/internal/sqliteos"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// Check returns the inconsistencies in c's database. schema is 0 for the newest.
func Check(c *tables.Conn, schema int) error {
	faults, err := checkPages(c)
	if err != nil {
		return err
	}
	more, err := tables.CheckRows(c, schema)
	return joinFaults(append(faults, more...), err)
}

// CheckParallel is Check on two connections to the same database, one core each.
func CheckParallel(ctx context.Context, pages, rows *tables.Conn, schema int) error {
	ctx, cancel := context.WithCancel(ctx)
	var faults, more []error
	wait := Background(func() error {
		return rows.During(ctx, func() (err error) { more, err = tables.CheckRows(rows, schema); return err })
	})
	defer func() { cancel(); _ = wait() }()
	if err := pages.During(ctx, func() (err error) { faults, err = checkPages(pages); return err }); err != nil {
		return err
	}
	err := wait()
	return joinFaults(append(faults, more...), err)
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
	return errors.Join(tables.Tag(errors.Join(faults...), tables.ErrDamaged), err)
}

// ErrUnreadPages replaces the result of an integrity check during which a read failed.
var ErrUnreadPages = fmt.Errorf("read the database: %w; check the disk", syscall.EIO)

// checkPages runs SQLite's own checks.
func checkPages(c *tables.Conn) (faults []error, err error) {
	failedReads := sqliteos.FailedReads()
	err = c.Query(func(r tables.Row) error {
		if r.Text(0) != "ok" {
			faults = append(faults, fmt.Errorf("integrity: %s", r.Text(0)))
		}
		return nil
	}, "PRAGMA integrity_check")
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
