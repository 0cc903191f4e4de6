// Package backend has the helpers that the outboxes and sinks share.
package backend

import (
	"context"
	"database/sql"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Now returns the current time in UTC, truncated to milliseconds. A nil clock means time.Now.
func Now(clock func() time.Time) time.Time {
	if clock == nil {
		clock = time.Now
	}
	return Millis(clock())
}

// Millis returns t in UTC and truncated to milliseconds, the precision that outboxes store.
func Millis(t time.Time) time.Time { return t.UTC().Truncate(time.Millisecond) }

// Reason shortens the reason for a failure and makes it valid text for any database.
func Reason(s string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(wire.TruncateUTF16(s, 1000), "\uFFFD"), "\x00", "")
}

// Querier is a database or a transaction.
type Querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// Collect runs a query and converts each row with scan.
func Collect[T any](ctx context.Context, q Querier, scan func(*sql.Rows) (T, error), query string, args ...any) (list []T, err error) {
	rows, err := q.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		v, err := scan(rows)
		if err != nil {
			return nil, err
		}
		list = append(list, v)
	}
	return list, rows.Err()
}

// Affected returns the number of rows that a call of ExecContext changed.
func Affected(result sql.Result, err error) (int, error) {
	if err != nil {
		return 0, err
	}
	n, err := result.RowsAffected()
	return int(n), err
}
