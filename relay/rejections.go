package relay

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Rejections are counted in memory and saved with the heartbeat, so a rejected push
// costs no commit. They are split by sender into shards, each one state row, so that a
// heartbeat writes only what changed.
const (
	rejectionShards = 16
	shardKeep       = 1024                    // entries of a shard after a trim
	shardLimit      = shardKeep + shardKeep/4 // entries that cause a trim
	maxNotedTargets = 512                     // per request; further items count without a target
)

// Rejection counts the pushes of one sender to one target that were rejected: either
// all those with one reason, or the attempts to push one item.
type Rejection struct {
	Sender wire.PublicKey `json:"sender"`
	// Target is the key that the sender used. It is zero if the push had no valid one.
	Target     wire.PublicKey `json:"target,omitzero"`
	TargetName string         `json:"target_name,omitempty"` // of a v1 push without Target
	ItemID     string         `json:"item_id,omitempty"`     // empty in a total
	LastID     string         `json:"last_id,omitempty"`     // in a total, the ID of the last item
	Reason     string         `json:"reason"`                // as the sender received it; the latest for an item
	// Cause is set if the item was rejected because of another of its targets.
	Cause   wire.PublicKey `json:"cause,omitzero"`
	Count   int64          `json:"count"`
	FirstAt time.Time      `json:"first_at"`
	LastAt  time.Time      `json:"last_at"`
}

// Kind returns the entry of RefusedReasons that covers the reason.
func (x Rejection) Kind() string { return RefusedReasons[parseClass(x.Reason)] }

type rejectionKey struct {
	sender, target             wire.PublicKey
	targetName, itemID, reason string
}

func (x Rejection) key() rejectionKey {
	k := rejectionKey{x.Sender, x.Target, x.TargetName, x.ItemID, ""}
	if x.ItemID == "" {
		k.reason = x.Reason
	}
	return k
}

type rejectionShard struct {
	entries map[rejectionKey]Rejection
	dirty   bool // it differs from its state row
}

func (s *rejectionShard) add(x Rejection) {
	if s.entries == nil {
		s.entries = map[rejectionKey]Rejection{}
	}
	k := x.key()
	if old, ok := s.entries[k]; ok {
		x.Count, x.FirstAt = x.Count+old.Count, old.FirstAt
	}
	s.entries[k], s.dirty = x, true
	if len(s.entries) > shardLimit {
		s.trim()
	}
}

func (s *rejectionShard) list() []Rejection { return slices.Collect(maps.Values(s.entries)) }

// trim keeps every sender's newest total and newest item, then the second newest, and
// so on, so that the senders with the most entries are the ones to lose some.
func (s *rejectionShard) trim() {
	type series struct {
		sender wire.PublicKey
		totals bool
	}
	type ranked struct {
		rank int
		key  rejectionKey
	}
	seen := map[series]int{}
	order := make([]ranked, 0, len(s.entries))
	for _, x := range slices.SortedFunc(maps.Values(s.entries), newestRejectionFirst) {
		of := series{x.Sender, x.ItemID == ""}
		seen[of]++
		order = append(order, ranked{seen[of], x.key()})
	}
	slices.SortStableFunc(order, func(a, b ranked) int { return cmp.Compare(a.rank, b.rank) })
	for _, r := range order[shardKeep:] {
		delete(s.entries, r.key)
	}
}

func newestRejectionFirst(a, b Rejection) int { return b.LastAt.Compare(a.LastAt) }

// rejectionLog is safe for concurrent use.
type rejectionLog struct {
	saving sync.Mutex // held during save, so that an older copy never replaces a newer one
	mu     sync.Mutex
	shards [rejectionShards]rejectionShard

	queue mergeQueue[Rejection] // for a shared store
}

func shardName(i int) string { return fmt.Sprintf("rejections-%02d", i) }

func shardOf(sender wire.PublicKey) int { return int(sender[0] % rejectionShards) }

// readShard reads a state row. A malformed one counts as empty, so that it cannot stop
// the relay.
func readShard(v store.Reader, i int) (list []Rejection, err error) {
	value, err := v.State(shardName(i))
	if err != nil || json.Unmarshal(value, &list) != nil {
		return nil, present(err)
	}
	return list, nil
}

func (c *change) putShard(i int, list []Rejection) error {
	value, err := json.Marshal(list)
	if err != nil {
		return err
	}
	return c.SetState(shardName(i), value)
}

// pastHorizon matches the rejections that are too old to keep.
func (r *Relay) pastHorizon(now time.Time) func(Rejection) bool {
	horizon := now.Add(-r.DedupHorizon())
	return func(x Rejection) bool { return x.LastAt.Before(horizon) }
}

func (l *rejectionLog) add(list []Rejection) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, x := range list {
		l.shards[shardOf(x.Sender)].add(x)
	}
}

// find returns the entries that match, and removes them if remove is set.
func (l *rejectionLog) find(match func(Rejection) bool, remove bool) (list []Rejection) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.shards {
		s := &l.shards[i]
		for k, x := range s.entries {
			if !match(x) {
				continue
			}
			if list = append(list, x); remove {
				delete(s.entries, k)
				s.dirty = true
			}
		}
	}
	return list
}

// move lists a sender's rejections under its new key, so that a rotation does not give
// it a second share.
func (l *rejectionLog) move(from, to wire.PublicKey) {
	list := l.find(func(x Rejection) bool { return x.Sender == from }, true)
	for i := range list {
		list[i].Sender = to
	}
	l.add(list)
}

// load reads the state rows.
func (l *rejectionLog) load(v store.Reader) error {
	for i := range l.shards {
		list, err := readShard(v, i)
		if err != nil {
			return err
		}
		l.add(list)
		l.shards[i].dirty = false
	}
	return nil
}

// save writes each changed shard in its own transaction. An empty shard keeps its row,
// or a restore would bring back the backup's.
func (l *rejectionLog) save(ctx context.Context, r *Relay) error {
	l.saving.Lock()
	defer l.saving.Unlock()
	for i := range l.shards {
		s := &l.shards[i]
		l.mu.Lock()
		if !s.dirty {
			l.mu.Unlock()
			continue
		}
		list := s.list()
		s.dirty = false
		l.mu.Unlock()

		value, err := json.Marshal(list)
		if err == nil {
			err = r.update(ctx, func(c *change) error { return c.SetState(shardName(i), value) })
		}
		if err != nil {
			l.mu.Lock()
			s.dirty = true
			l.mu.Unlock()
			return fmt.Errorf("save rejections: %w", err)
		}
	}
	return nil
}

// rejectionLog returns the complete log: the one in memory, or else the stored one with
// what this replica has yet to merge.
func (r *Relay) rejectionLog(ctx context.Context) (*rejectionLog, error) {
	if r.ownsSamples() {
		return &r.rejections, nil
	}
	l := &rejectionLog{}
	if err := r.store.View(ctx, l.load); err != nil {
		return nil, storeError(err)
	}
	// Memory is read last, so that a concurrent merge cannot count an entry twice.
	for _, x := range r.rejections.find(func(Rejection) bool { return true }, false) {
		l.shards[shardOf(x.Sender)].merge([]Rejection{x})
	}
	return l, nil
}

// Rejections returns the totals by sender, target and reason, newest first. They are
// kept for the dedup horizon after their last rejection. A crash loses those since the
// last heartbeat. Those of other replicas are included up to their last heartbeat.
func (r *Relay) Rejections(ctx context.Context) ([]Rejection, error) {
	return r.findRejections(ctx, func(id string) bool { return id == "" })
}

// RejectedItems returns the rejections of the items whose IDs match, newest first. The
// relay keeps at most about 1,000 for each sender.
func (r *Relay) RejectedItems(ctx context.Context, match func(itemID string) bool) ([]Rejection, error) {
	return r.findRejections(ctx, func(id string) bool { return id != "" && match(id) })
}

func (r *Relay) findRejections(ctx context.Context, match func(itemID string) bool) ([]Rejection, error) {
	l, err := r.rejectionLog(ctx)
	if err != nil {
		return nil, err
	}
	list := l.find(func(x Rejection) bool { return match(x.ItemID) }, false)
	slices.SortFunc(list, newestRejectionFirst)
	return list, nil
}

// forgetRejections removes the rejections and refused pushes that name any of the
// hosts, from memory and from the store.
func (r *Relay) forgetRejections(ctx context.Context, hosts map[wire.PublicKey]bool) error {
	named := func(x Rejection) bool { return hosts[x.Sender] || hosts[x.Target] || hosts[x.Cause] }
	r.rejections.find(named, true)
	var err error
	if r.ownsSamples() {
		err = r.rejections.save(ctx, r)
	} else {
		err = r.removeStoredRejections(ctx, named)
	}
	if err != nil {
		return err
	}
	return r.forgetRefusals(ctx, hosts)
}
