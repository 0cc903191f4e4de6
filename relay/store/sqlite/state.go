package sqlite

import (
	"context"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/dump"
)

// StateAtRest returns a row of the state of the store in dir, or store.ErrNotFound. The
// caller must hold the store's lock, and the store must be closed.
func StateAtRest(dir, name string) (value []byte, err error) {
	err = stopped(dir, func(r reader) error {
		in, err := r.Info()
		if err != nil {
			return err
		}
		if in.Schema < 2 {
			return store.ErrNotFound
		}
		value, err = r.State(name)
		return err
	})
	return value, err
}

// StateOf is StateAtRest for a store in another backend.
func StateOf(ctx context.Context, src dump.Source, name string) (value []byte, err error) {
	err = readPart(ctx, src, map[string]string{"state": "name = '" + strings.ReplaceAll(name, "'", "''") + "'"},
		func(r reader) (err error) { value, err = r.State(name); return err })
	return value, err
}
