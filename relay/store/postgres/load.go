package postgres

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/store/internal/dump"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// loadTables replaces the rows of every table with those of src, in c's transaction.
func loadTables(ctx context.Context, c *pgx.Conn, src dump.Source) error {
	list, err := sqlite.Tables()
	if err != nil {
		return err
	}
	var names []string
	for _, t := range list {
		if t.Name == dump.Sequences {
			err = loadSequences(ctx, c, src, t)
		} else {
			err = loadTable(ctx, c, src, t)
			names = append(names, t.Name)
		}
		if err != nil {
			return fmt.Errorf("load table %s: %w", t.Name, err)
		}
	}
	_, err = c.Exec(ctx, "ANALYZE "+strings.Join(names, ", "))
	return err
}

func loadTable(ctx context.Context, c *pgx.Conn, src dump.Source, t dump.Table) error {
	// After TRUNCATE, a backup or a starting replica with an earlier snapshot would see
	// empty tables.
	if _, err := c.Exec(ctx, "DELETE FROM "+t.Name); err != nil {
		return err
	}
	var readErr error
	next, stop := iter.Pull(func(yield func(dump.Row) bool) {
		readErr = src(ctx, t, func(r dump.Row) error {
			if !yield(r) {
				return errCopyEnded
			}
			return nil
		})
	})
	values := make([]any, len(t.Columns))
	_, err := c.CopyFrom(ctx, pgx.Identifier{t.Name}, t.Columns, pgx.CopyFromFunc(func() ([]any, error) {
		row, ok := next()
		if !ok {
			return nil, readErr
		}
		if t.Name == "meta" {
			row[1] = tables.MetaBytes(row[1])
		}
		for i, v := range row {
			if text, ok := v.(string); ok {
				v = encodeText(text)
			}
			values[i] = v
		}
		return values, nil
	}))
	stop()
	if readErr != nil && !errors.Is(readErr, errCopyEnded) {
		return readErr // the server's error only quotes it
	}
	return err
}

var errCopyEnded = errors.New("COPY ended")

// loadSequences makes each sequence continue after the highest id that src assigned.
func loadSequences(ctx context.Context, c *pgx.Conn, src dump.Source, t dump.Table) error {
	assigned := map[string]int64{}
	if err := src(ctx, t, func(r dump.Row) error {
		name, _ := r[0].(string)
		assigned[name], _ = r[1].(int64)
		return nil
	}); err != nil {
		return err
	}
	list, err := identityColumns(ctx, c)
	if err != nil {
		return err
	}
	for _, id := range list {
		var last int64
		if err := c.QueryRow(ctx, fmt.Sprintf("SELECT coalesce(max(%s), 0) FROM %s", id.Column, id.Table)).Scan(&last); err != nil {
			return err
		}
		// A rollback undoes RESTART, but not setval.
		if _, err := c.Exec(ctx, fmt.Sprintf("ALTER SEQUENCE %s RESTART WITH %d", id.Sequence, max(last, assigned[id.Table])+1)); err != nil {
			return err
		}
	}
	return nil
}
