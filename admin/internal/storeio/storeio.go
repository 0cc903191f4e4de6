// Package storeio has the small reads and writes of a store that the admin packages share.
package storeio

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
)

// Read returns the result of calling read in one snapshot of st.
func Read[T any](ctx context.Context, st capability.Backend, read func(store.Reader) (T, error)) (value T, err error) {
	err = st.View(ctx, func(r store.Reader) (err error) {
		value, err = read(r)
		return err
	})
	return value, err
}

// Record runs a transaction that records something that has already happened. It
// therefore continues for a while after ctx ends.
func Record(ctx context.Context, st capability.Backend, fn func(store.Tx) error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return st.Update(ctx, fn)
}

// State returns a state value, or nil if there is none.
func State(r store.Reader, name string) ([]byte, error) {
	value, err := r.State(name)
	if errors.Is(err, store.ErrNotFound) {
		return nil, nil
	}
	return value, err
}

// StateJSON decodes a state value. It returns the zero T if the value is missing or malformed.
func StateJSON[T any](r store.Reader, name string) (value T, err error) {
	b, err := State(r, name)
	if err != nil || json.Unmarshal(b, &value) != nil {
		return *new(T), err
	}
	return value, nil
}

// SetStateJSON stores value as JSON.
func SetStateJSON(tx store.Tx, name string, value any) error {
	b, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return tx.SetState(name, b)
}

// AppendLog adds entry to the relay log as JSON.
func AppendLog(tx store.Tx, at time.Time, op string, entry any) error {
	b, err := json.Marshal(entry)
	if err != nil {
		return err
	}
	return tx.AppendLog(at, op, b)
}

// Time returns t as the store keeps it: in UTC and in whole milliseconds.
func Time(t time.Time) time.Time { return t.UTC().Truncate(time.Millisecond) }
