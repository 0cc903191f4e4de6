package postgres

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
)

// unfinishedSchema is an empty schema that exists from the start of a load into an empty
// database until the store is created.
const unfinishedSchema = schema + "_unfinished"

// ErrUnfinished means that a database has no store because a load was interrupted.
var ErrUnfinished = errors.New("a restore or migration into this database has not finished: run it again; to start an empty relay instead, drop the schema " + unfinishedSchema)

// ExclusiveLoad is like [Exclusive] for a function that may create the store. If it is
// interrupted, [Transfer.CheckFinished] fails until there is a store. That requires the
// CREATE privilege on the database.
func ExclusiveLoad(ctx context.Context, url string, fn func(*Transfer) error) error {
	marked := false
	if err := withConn(ctx, url, func(c *pgx.Conn) error {
		if exists, err := storeExists(ctx, c); exists || err != nil {
			return err
		}
		_, err := c.Exec(ctx, "CREATE SCHEMA "+unfinishedSchema)
		if marked = err == nil; hasCode(err, codeNoPrivilege, codeDuplicateSchema, codeDuplicateKey) {
			return nil
		}
		return err
	}); err != nil {
		return err
	}
	err := Exclusive(ctx, url, fn)
	if !marked || err == nil || ctx.Err() != nil {
		return err
	}
	if isOutage(err) && !errors.Is(err, ErrRejected) {
		return err
	}
	// A refusal changes nothing.
	return errors.Join(err, withConn(ctx, url, func(c *pgx.Conn) error { return clearUnfinished(ctx, c) }))
}

func clearUnfinished(ctx context.Context, c *pgx.Conn) error {
	_, err := c.Exec(ctx, "DROP SCHEMA IF EXISTS "+unfinishedSchema)
	return err
}

// CheckFinished returns [ErrUnfinished] if an empty store would take the place of one that
// was being loaded.
func (t *Transfer) CheckFinished(ctx context.Context) error {
	found, err := schemaExists(ctx, t.c, unfinishedSchema)
	if found {
		return ErrUnfinished
	}
	return err
}
