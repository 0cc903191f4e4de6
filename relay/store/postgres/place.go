package postgres

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// Place identifies the server, its timeline and the store's tables. It is the same for
// every replica, and differs for a copy made by a dump, a template or a promotion.
func (r reader) Place() (place string, err error) {
	_, err = r.Reader.Conn.One(func(row tables.Row) { place = row.Text(0) }, `SELECT concat_ws('/', `+thisServer+`,
		(SELECT oid FROM pg_database WHERE datname = current_database()), CAST(CAST('writer' AS regclass) AS oid))`)
	return place, err
}

// State returns a row of the store's state, or store.ErrNotFound.
func (t *Transfer) State(ctx context.Context, name string) ([]byte, error) {
	return sqlite.StateOf(ctx, source(t.c), name)
}
