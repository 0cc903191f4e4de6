package relay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A host need not repeat a lookup of its peers while the tag in its long polls stays the same. The tag
// changes when a key in the host's sender list is rotated or revoked. It is kept in memory, so only a
// relay that is one process has it.

// PeerLookup is the result of [Relay.WatchPeers]. Its first three fields are the results of [Relay.LookUpPeers].
type PeerLookup struct {
	Records [][]byte
	More    bool
	Revoked []wire.PublicKey

	// PeersTag, unless it is "", promises that any change to the result also changes Page.PeersTag.
	PeersTag string
}

// WatchPeers is like [Relay.LookUpPeers], and also returns whether the caller's long polls will report a change.
func (r *Relay) WatchPeers(ctx context.Context, caller Caller, keys, former []wire.PublicKey) (PeerLookup, error) {
	tag := r.peersTag(caller.Key) // before the read, so that no later commit is missed
	if tag == "" {
		caller = Caller{}
	}
	l, watched, err := r.lookUpPeers(ctx, caller.Key, keys, former)
	if watched {
		l.PeersTag = tag
	}
	return l, err
}

// isWatched reports whether the watcher's sender list names every host that could change the result
// of a lookup that has found no record. A former key that the relay has never known cannot.
func isWatched(v store.Reader, watcher wire.PublicKey, keys, former, revoked []wire.PublicKey) (bool, error) {
	for i, key := range slices.Concat(keys, former) {
		if slices.Contains(revoked, key) {
			continue
		}
		current, err := capability.ReaderOf(v).CurrentKey(key)
		if err != nil {
			return false, err
		}
		_, named, err := v.Accepts(watcher, current)
		if err != nil {
			return false, err
		}
		if named {
			continue
		}
		if i < len(keys) {
			return false, nil
		}
		if _, err := lastEnrolment(v, key); !errors.Is(err, store.ErrNotFound) {
			return false, err
		}
	}
	return true, nil
}

// notifyListers arranges to change the tags of the hosts that list a key, after the commit.
func (tx *txn) notifyListers(key wire.PublicKey) error {
	if !tx.r.hasKeyVersions() {
		return nil
	}
	listers, err := tx.ListedBy(key)
	if errors.Is(err, capability.ErrHidden) || errors.Is(err, capability.ErrUnsupported) { // that must not prevent a revocation
		tx.listers.all = true
		return nil
	}
	tx.listers.keys = append(tx.listers.keys, listers...)
	return err
}

// listers are the hosts whose tags a transaction changes.
type listers struct {
	keys []wire.PublicKey
	all  bool
}

func (r *Relay) wakeListers(l listers) {
	if l.all || r.peerChanges.isFull() {
		r.peerChanges.reset()
		r.polls.WakeAll()
	}
	for _, key := range l.keys {
		r.peerChanges.add(key)
		r.polls.Wake(key)
	}
}

// peerChanges counts, for each host, the changes to the hosts that it lists. Safe for concurrent use.
type peerChanges struct {
	mu     sync.Mutex
	resets uint64
	counts map[wire.PublicKey]uint64
}

// maxPeerChanges bounds peerChanges, which must be reset when it is full.
const maxPeerChanges = 100_000

func (c *peerChanges) isFull() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.counts) >= maxPeerChanges
}

// reset changes every tag.
func (c *peerChanges) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.resets, c.counts = c.resets+1, nil
}

func (c *peerChanges) add(key wire.PublicKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil {
		c.counts = map[wire.PublicKey]uint64{}
	}
	c.counts[key]++
}

// peersTag returns the value for Page.PeersTag.
func (r *Relay) peersTag(key wire.PublicKey) string {
	if !r.hasKeyVersions() {
		return ""
	}
	c := &r.peerChanges
	c.mu.Lock()
	defer c.mu.Unlock()
	return fmt.Sprintf("%.8s-%d-%d", r.startID, c.resets, c.counts[key])
}
