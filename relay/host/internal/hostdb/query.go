package hostdb

import (
	"context"
	"database/sql"
	"fmt"
	"time"
)

// Value returns the only column of a query's first row, or the zero value if there is no row.
func (t *Tx) Value[T any](query string, args ...any) (v T, err error) {
	_, err = t.Get(query, args, &v)
	return v, err
}

// Collect returns a query's rows. columns lists where in a T each column is stored.
// Without rows, the result is empty but not nil.
func (t *Tx) Collect[T any](columns func(*T) []any, query string, args ...any) ([]T, error) {
	rows := []T{}
	err := t.Each(query, args, func(scan func(...any) error) error {
		rows = append(rows, *new(T))
		return scan(columns(&rows[len(rows)-1])...)
	})
	return rows, err
}

// Column returns the values of a query with one column.
func (t *Tx) Column[T any](query string, args ...any) ([]T, error) {
	values, err := t.Collect(func(v *T) []any { return []any{v} }, query, args...)
	if len(values) == 0 {
		values = nil
	}
	return values, err
}

// scanMillis returns a scan destination that converts stored milliseconds to a time in UTC.
func scanMillis(t *time.Time) sql.Scanner { return (*millis)(t) }

type millis time.Time

// Scan implements sql.Scanner.
func (m *millis) Scan(src any) error {
	ms, ok := src.(int64)
	if !ok {
		return fmt.Errorf("a time has the type %T", src)
	}
	*m = millis(time.UnixMilli(ms).UTC())
	return nil
}

// keyColumn is a scan destination for the bytes of a key. NULL leaves them unchanged.
type keyColumn []byte

// Scan implements sql.Scanner.
func (k keyColumn) Scan(src any) error {
	b, ok := src.([]byte)
	if !ok && src != nil {
		return fmt.Errorf("a key has the type %T", src)
	}
	copy(k, b)
	return nil
}

// ReadValue is like DB.Read for a function that returns a value.
func (d *DB) ReadValue[T any](ctx context.Context, fn func(t *Tx) (T, error)) (v T, err error) {
	err = d.Read(ctx, func(t *Tx) (err error) {
		v, err = fn(t)
		return err
	})
	return v, err
}

// WriteValue is like DB.Write for a function that returns a value.
func (d *DB) WriteValue[T any](ctx context.Context, fn func(t *Tx) (T, error)) (v T, err error) {
	err = d.Write(ctx, func(t *Tx) (err error) {
		v, err = fn(t)
		return err
	})
	return v, err
}

// Load calls a function that loads a row by its key, in a read transaction of its own.
func (d *DB) Load[T any](ctx context.Context, load func(t *Tx, key string) (T, error), key string) (T, error) {
	return d.ReadValue(ctx, func(t *Tx) (T, error) { return load(t, key) })
}
