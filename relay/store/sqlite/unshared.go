package sqlite

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// One process uses a SQLite store, so these methods of store.Replication and store.Versions have nothing to do.

func (*Store) IsShared() bool                   { return false }
func (*Store) Join(store.Member)                {}
func (*Store) Problem() error                   { return nil }
func (*Store) Changes() uint64                  { return 0 }
func (*Store) LockShare() float64               { return 0 }
func (*Store) CheckLogin(context.Context) error { return nil }
func (*Store) CatchUp(time.Time) bool           { return true }

func (s *Store) RecentHostVersion() (version uint64, stable bool) { return s.HostVersion() }
