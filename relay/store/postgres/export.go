package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/relay/store/internal/dump"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// tableSource reads the tables in c's transaction, one row at a time.
func tableSource(c *pgx.Conn) dump.Source {
	return func(ctx context.Context, t dump.Table, each func(dump.Row) error) error {
		if t.Name == dump.Sequences {
			return exportSequences(ctx, c, each)
		}
		// This mode gets binary values, half the size of hex. rows.Err returns any error.
		rows, _ := c.Query(ctx, t.Query(), pgx.QueryExecModeDescribeExec)
		defer rows.Close()
		row := make(dump.Row, len(t.Columns))
		for rows.Next() {
			values, err := rows.Values()
			if err != nil {
				return err
			}
			for i, v := range values {
				if text, ok := v.(string); ok {
					v = decodeText([]byte(text))
				}
				row[i] = v
			}
			if t.Name == "meta" {
				row[1] = tables.MetaValue(row[0].(string), row[1])
			}
			if err := each(row); err != nil {
				return err
			}
		}
		if err := rows.Err(); err != nil {
			return fmt.Errorf("read table %s: %w", t.Name, err)
		}
		return nil
	}
}

// identityColumn is a column whose values come from a sequence.
type identityColumn struct{ Table, Column, Sequence string }

func identityColumns(ctx context.Context, c *pgx.Conn) ([]identityColumn, error) {
	rows, _ := c.Query(ctx, `SELECT relname::text, attname::text, pg_get_serial_sequence(attrelid::regclass::text, attname)
		FROM pg_attribute JOIN pg_class t ON t.oid = attrelid WHERE attidentity <> '' AND relnamespace = current_schema()::regnamespace`)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[identityColumn])
}

// exportSequences reads the rows of [dump.Sequences]. Sequences ignore snapshots, so a
// value may be higher than it was at the start of the transaction. That only skips ids.
func exportSequences(ctx context.Context, c *pgx.Conn, each func(dump.Row) error) error {
	list, err := identityColumns(ctx, c)
	if err != nil {
		return err
	}
	for _, id := range list {
		if id.Column == "rowid" { // SQLite continues after the highest one
			continue
		}
		var last int64
		query := fmt.Sprintf("SELECT greatest(last_value - (NOT is_called)::int, (SELECT max(%s) FROM %s)) FROM %s", id.Column, id.Table, id.Sequence)
		if err := c.QueryRow(ctx, query).Scan(&last); err != nil {
			return err
		}
		if last == 0 {
			continue
		}
		if err := each(dump.Row{id.Table, last}); err != nil {
			return err
		}
	}
	return nil
}
