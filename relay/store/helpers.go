package store

import (
	"context"
	"encoding/json"
	"errors"
	"time"
)

// View runs fn in a read transaction and returns its result, or the zero value on error.
func View[T any](ctx context.Context, s Store, fn func(Reader) (T, error)) (T, error) {
	return run(ctx, s.View, fn)
}

// Update runs fn in a write transaction. It returns fn's result only if the transaction
// committed, and the zero value otherwise. fn may run more than once.
func Update[T any](ctx context.Context, s Store, fn func(Tx) (T, error)) (T, error) {
	return run(ctx, s.Update, fn)
}

func run[X, T any](ctx context.Context, transact func(context.Context, func(X) error) error, fn func(X) (T, error)) (T, error) {
	var result T
	if err := transact(ctx, func(tx X) (err error) {
		result, err = fn(tx)
		return err
	}); err != nil {
		return *new(T), err
	}
	return result, nil
}

// Record runs a transaction that records something that has already happened. It
// therefore continues for a while after ctx ends.
func Record(ctx context.Context, st Store, fn func(Tx) error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return st.Update(ctx, fn)
}

// State returns a state value, or nil if there is none.
func State(r Reader, name string) ([]byte, error) {
	value, err := r.State(name)
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	return value, err
}

// StateJSON decodes a state value. It returns the zero T if the value is missing or
// malformed, so use it only for data that is safe to lose.
func StateJSON[T any](r Reader, name string) (value T, err error) {
	b, err := State(r, name)
	if err != nil || json.Unmarshal(b, &value) != nil {
		return *new(T), err
	}
	return value, nil
}

// SetStateJSON stores value as JSON.
func SetStateJSON(tx Tx, name string, value any) error {
	b, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return tx.SetState(name, b)
}

// AppendLog adds entry to the relay log as JSON.
func AppendLog(tx Tx, at time.Time, op string, entry any) error {
	b, err := json.Marshal(entry)
	if err != nil {
		return err
	}
	return tx.AppendLog(at, op, b)
}

// Time returns t as the store keeps it: in UTC and in whole milliseconds.
func Time(t time.Time) time.Time { return t.UTC().Truncate(time.Millisecond) }

// PruneBatch is how many expired entries one transaction removes.
const PruneBatch = 100

// EntryJSON is like [StateJSON] for an entry of a shared store, whether or not it has expired.
func EntryJSON[T any](r Reader, kind, key string) (value T, err error) {
	e, err := r.Entry(kind, key)
	if errors.Is(err, ErrNotFound) {
		return value, nil
	}
	if err != nil || json.Unmarshal(e.Value, &value) != nil {
		return *new(T), err
	}
	return value, nil
}

// PutEntry stores value as JSON in a shared store, and removes some expired entries of
// its kind.
func PutEntry(tx Tx, kind, key string, value any, life time.Duration) error {
	b, err := json.Marshal(value)
	if err != nil {
		return err
	}
	now, err := tx.Now()
	if err != nil {
		return err
	}
	if _, err := tx.PruneEntries(kind, now, PruneBatch); err != nil {
		return err
	}
	return tx.PutEntry(Entry{Kind: kind, Key: key, Value: b, Expires: now.Add(life)})
}
