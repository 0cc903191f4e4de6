package postgres

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// isWatching reports whether the watcher follows other processes' commits.
func (s *Store) isWatching() bool {
	return s.member.Load() != nil && s.watcher.problem.Load() == nil && !s.closed.Load()
}

// HostVersion implements [store.Versions]. It reads the database, so that a change on
// any replica applies to the next request. Concurrent calls share a round trip.
func (s *Store) HostVersion() (version uint64, stable bool) {
	if !s.isWatching() {
		return 0, false
	}
	p := s.watcher.requestPoll()
	select {
	case <-p.done:
		return p.hostsStamp.version(), p.ok
	case <-s.closing.Done():
		return 0, false
	}
}

// RecentHostVersion implements [store.Versions].
func (s *Store) RecentHostVersion() (version uint64, stable bool) {
	p := s.watcher.recent.Load()
	if p == nil {
		return 0, false
	}
	age := time.Since(p.at)
	if age > pollWhileBusy {
		s.watcher.requestPoll()
	}
	return p.hostsStamp.version(), p.ok && age < 3*pollWhileBusy
}

// CatchUp returns when the versions of the keys include every commit that any process made before the
// given time. It reads the database unless it has done so since, and returns false if that fails.
func (s *Store) CatchUp(before time.Time) bool {
	if p := s.watcher.recent.Load(); p != nil && p.ok && p.began.After(before) {
		return s.isWatching()
	}
	_, ok := s.HostVersion()
	return ok
}

// VersionOfHost is like [Store.HostVersion] for what is stored about one key, including its sender list
// and the epoch. It ignores most changes to other hosts, and does not read the database: another
// process's commit is certain to show only after HostVersion or [Store.CatchUp].
func (s *Store) VersionOfHost(key wire.PublicKey) (version uint64, stable bool) {
	version, stable = s.versions.OfHost(key)
	return version, stable && s.isWatching()
}

// VersionOfQueue is like [Store.VersionOfHost], and also changes when the key's queue gets an item.
func (s *Store) VersionOfQueue(key wire.PublicKey) (version uint64, stable bool) {
	version, stable = s.versions.OfQueue(key)
	return version, stable && s.isWatching()
}

// PeersDigest returns a value that changes when a key in a host's sender list is rotated, revoked or marked as stolen.
func (s *Store) PeersDigest(ctx context.Context, host wire.PublicKey) (digest string, err error) {
	err = s.View(ctx, func(r store.Reader) (err error) {
		digest, err = r.(reader).PeersDigest(host)
		return err
	})
	return digest, err
}
