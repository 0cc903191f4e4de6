package sqlite

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// templates maps a templateKey to the file of a new store.
var templates sync.Map

type templateKey struct {
	relay   wire.PublicKey
	created int64
}

// openQuickly is Open. With -short, a new store is a copy of an earlier one with a
// new epoch, which saves the migrations.
func openQuickly(t *testing.T, o Options) (*Store, error) {
	ctx := context.Background()
	entries, err := os.ReadDir(o.Dir)
	if !testing.Short() || err != nil || len(entries) > 0 || o.Now == nil || o.fault != nil || o.Committed != nil {
		return Open(ctx, o)
	}
	key := templateKey{o.Key, o.Now().UnixMilli()}
	data, ok := templates.Load(key)
	if !ok {
		s, err := Open(ctx, Options{Dir: t.TempDir(), Key: o.Key, Now: o.Now, Free: ampleDisk})
		if err != nil {
			return nil, err
		}
		if err := s.Close(); err != nil {
			return nil, err
		}
		data = readFile(t, s.path)
		templates.Store(key, data)
	}
	if err := os.WriteFile(filepath.Join(o.Dir, FileName), data.([]byte), 0o600); err != nil {
		return nil, err
	}
	s, err := Open(ctx, o)
	if err != nil {
		return nil, err
	}
	if err := s.Update(ctx, func(tx store.Tx) error { return tx.SetEpoch(uuid.NewString()) }); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// runsSample reports whether fault tables and random tests run a sample of their cases.
func runsSample() bool { return testing.Short() || testkit.RaceDetector }
