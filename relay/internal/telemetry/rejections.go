package telemetry

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Rejections are counted in memory and saved with the heartbeat, so a rejected push
// costs no commit. They are split by sender into shards, each one state row, so that a
// heartbeat writes only what changed.
const (
	rejectionShards = 16
	shardKeep       = 1024                    // entries of a shard after a trim
	shardLimit      = shardKeep + shardKeep/4 // entries that cause a trim
)

// Rejection counts the pushes of one sender to one target that were rejected: either
// all those with one reason, or the attempts to push one item.
type Rejection struct {
	Sender wire.PublicKey `json:"sender"`
	// Target is the key that the sender used. It is zero if the push had no valid one.
	Target     wire.PublicKey `json:"target,omitzero"`
	TargetName string         `json:"target_name,omitempty"` // host name, for a v1 push without Target
	ItemID     string         `json:"item_id,omitempty"`     // empty in a total
	LastID     string         `json:"last_id,omitempty"`     // in a total, the ID of the last item
	Reason     string         `json:"reason"`                // as the sender received it; the latest for an item
	// Cause is set if the item was rejected because of another of its targets.
	Cause   wire.PublicKey `json:"cause,omitzero"`
	Count   int64          `json:"count"`
	FirstAt time.Time      `json:"first_at"`
	LastAt  time.Time      `json:"last_at"`
}

// Kind returns the name of the class that covers the reason, such as "quota".
func (r Rejection) Kind() string { return ClassNames[parseClass(r.Reason)] }

type rejectionKey struct {
	sender, target             wire.PublicKey
	targetName, itemID, reason string
}

func (r Rejection) entryKey() rejectionKey {
	k := rejectionKey{r.Sender, r.Target, r.TargetName, r.ItemID, ""}
	if r.ItemID == "" {
		k.reason = r.Reason
	}
	return k
}

type rejectionShard struct {
	entries map[rejectionKey]Rejection
	dirty   bool // it differs from its state row
}

func (s *rejectionShard) addOne(x Rejection) {
	if s.entries == nil {
		s.entries = map[rejectionKey]Rejection{}
	}
	k := x.entryKey()
	if old, ok := s.entries[k]; ok {
		x.Count, x.FirstAt = x.Count+old.Count, old.FirstAt
	}
	s.entries[k], s.dirty = x, true
	if len(s.entries) > shardLimit {
		s.trimEntries()
	}
}

func (s *rejectionShard) listEntries() []Rejection { return slices.Collect(maps.Values(s.entries)) }

// trimEntries keeps every sender's newest total and newest item, then the second newest, and
// so on, so that the senders with the most entries are the ones to lose some.
func (s *rejectionShard) trimEntries() {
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
		order = append(order, ranked{seen[of], x.entryKey()})
	}
	slices.SortStableFunc(order, func(a, b ranked) int { return cmp.Compare(a.rank, b.rank) })
	for _, r := range order[shardKeep:] {
		delete(s.entries, r.key)
	}
}

func newestRejectionFirst(a, b Rejection) int { return b.LastAt.Compare(a.LastAt) }

// mergeList adds rejections that may be older than those in s.
func (s *rejectionShard) mergeList(list []Rejection) {
	for _, x := range list {
		old, ok := s.entries[x.entryKey()]
		if !ok {
			s.addOne(x)
			continue
		}
		if old.LastAt.After(x.LastAt) {
			old, x = x, old
		}
		x.Count += old.Count
		if old.FirstAt.Before(x.FirstAt) {
			x.FirstAt = old.FirstAt
		}
		s.entries[x.entryKey()] = x
	}
}

func shardName(i int) string { return state.Rejections + fmt.Sprintf("%02d", i) }

func shardOf(sender wire.PublicKey) int { return int(sender[0] % rejectionShards) }

// readShard reads a state row. A malformed one counts as empty, so that it cannot stop
// the relay.
func readShard(v store.Reader, i int) ([]Rejection, error) {
	return store.StateJSON[[]Rejection](v, shardName(i))
}

// mergeIntoShards merges rejections into their stored shards.
func mergeIntoShards(tx store.Tx, list []Rejection) error {
	byShard := map[int][]Rejection{}
	for _, x := range list {
		byShard[shardOf(x.Sender)] = append(byShard[shardOf(x.Sender)], x)
	}
	for _, i := range slices.Sorted(maps.Keys(byShard)) {
		stored, err := readShard(tx, i)
		if err != nil {
			return err
		}
		var s rejectionShard
		s.mergeList(stored)
		s.mergeList(byShard[i])
		if err := store.SetStateJSON(tx, shardName(i), s.listEntries()); err != nil {
			return err
		}
	}
	return nil
}

// cutFromShard removes the matching rejections from a stored shard and returns them.
func cutFromShard(tx store.Tx, shard int, match func(Rejection) bool) ([]Rejection, error) {
	list, err := readShard(tx, shard)
	cut, kept := partition(list, match)
	if len(cut) == 0 {
		return nil, err
	}
	return cut, store.SetStateJSON(tx, shardName(shard), append([]Rejection{}, kept...)) // [] and not null
}
