package telemetry

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The limit per sender keeps one host from displacing the refusals of all others.
const (
	maxRefusals          = 200
	maxRefusalsPerSender = 10
)

// MaxText is the number of characters that are kept of an item ID or a reason.
const MaxText = 200

// Refusal records pushes that were rejected as conflicting or malformed. The relay
// keeps up to 200, and up to 10 per sender, to show which hosts send invalid items.
type Refusal struct {
	ID     int64          `json:"id"` // unique; used by Dismiss
	At     time.Time      `json:"at"` // time of the last push
	Sender wire.PublicKey `json:"sender"`
	Name   string         `json:"name"`    // the sender's name at that time
	ItemID string         `json:"item_id"` // from the last push; unvalidated and truncated
	Reason string         `json:"reason"`
	Count  int64          `json:"count"` // rejections of this sender for this reason
}

// refusalList is the stored form of the refusals, oldest first.
type refusalList struct {
	LastID int64     `json:"last_id"` // IDs are never reused
	List   []Refusal `json:"refusals"`
}

// readRefusals returns the stored list. A malformed one counts as empty.
func readRefusals(v store.Reader) (refusalList, error) {
	s, err := store.StateJSON[refusalList](v, state.Refusals)
	if len(s.List) > maxRefusals {
		return refusalList{}, err
	}
	return s, err
}

// addOne makes n the newest refusal. It assigns the ID, and adds the count of an earlier
// refusal with the same sender and reason.
func (l *refusalList) addOne(n Refusal) {
	n.ID = 0
	list := l.List
	first, ofSender := -1, 0 // index of the sender's oldest refusal, and how many it has
	for i := range list {
		if list[i].Sender != n.Sender {
			continue
		}
		if list[i].Reason == n.Reason {
			n.ID, n.Count = list[i].ID, n.Count+list[i].Count
			list = slices.Delete(list, i, i+1)
			break
		}
		ofSender++
		if first < 0 {
			first = i
		}
	}
	if n.ID == 0 {
		l.LastID++
		n.ID = l.LastID
		if ofSender >= maxRefusalsPerSender {
			list = slices.Delete(list, first, first+1)
		} else if len(list) >= maxRefusals {
			list = slices.Delete(list, 0, 1)
		}
	}
	l.List = append(list, n)
}

// mergeList adds refusals that may be older than those in l.
func (l *refusalList) mergeList(list []Refusal) {
	for _, x := range list {
		i := slices.IndexFunc(l.List, func(old Refusal) bool { return old.Sender == x.Sender && old.Reason == x.Reason })
		if i >= 0 && l.List[i].At.After(x.At) {
			l.List[i].Count += x.Count
		} else {
			l.addOne(x)
		}
	}
	slices.SortStableFunc(l.List, func(a, b Refusal) int { return a.At.Compare(b.At) })
}

func (l *refusalList) moveSender(from, to wire.PublicKey) (moved bool) {
	for i := range l.List {
		if r := &l.List[i]; r.Sender == from {
			r.Sender, moved = to, true
		}
	}
	return moved
}

// RefusalLog keeps the pushes that were rejected as conflicting or malformed. A call of
// Remove must not overlap with another, or with the saving of a snapshot.
type RefusalLog struct {
	Env *Env

	mu      sync.Mutex
	list    refusalList
	version int64 // increases with each change
	saved   int64 // the version that the store has

	queue mergeQueue[Refusal] // for a shared store
}

// Load reads the stored refusals. Call it before any other method.
func (l *RefusalLog) Load(v store.Reader) (err error) {
	l.list, err = readRefusals(v)
	return err
}

// Add records one rejected item.
func (l *RefusalLog) Add(from store.Enrolment, itemID, reason string, now time.Time) {
	n := Refusal{At: now, Sender: from.Key, Name: from.Name, ItemID: wire.TruncateUTF16(itemID, MaxText), Reason: wire.TruncateUTF16(reason, MaxText), Count: 1}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.version++
	l.list.addOne(n)
}

// Move lists a host's refusals in memory under its new key, so that a rotation does not
// give it a second share of the log.
func (l *RefusalLog) Move(from, to wire.PublicKey) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.list.moveSender(from, to) {
		l.version++
	}
}

// MoveStored is [RefusalLog.Move] for the refusals in a shared store.
func (l *RefusalLog) MoveStored(tx store.Tx, from, to wire.PublicKey) error {
	s, err := readRefusals(tx)
	if err != nil || !s.moveSender(from, to) {
		return err
	}
	return store.SetStateJSON(tx, state.Refusals, s)
}

// RefusalSnapshot is a copy of the refusals in memory.
type RefusalSnapshot struct {
	list    refusalList
	version int64
	unsaved bool
}

// Snapshot copies the refusals in memory.
func (l *RefusalLog) Snapshot() RefusalSnapshot {
	l.mu.Lock()
	defer l.mu.Unlock()
	return RefusalSnapshot{refusalList{l.list.LastID, slices.Clone(l.list.List)}, l.version, l.version != l.saved}
}

// Save writes the snapshot, unless the store already has it.
func (s RefusalSnapshot) Save(tx store.Tx) error {
	if !s.unsaved {
		return nil
	}
	return store.SetStateJSON(tx, state.Refusals, s.list)
}

// MarkSaved records that the transaction that saved s has committed.
func (l *RefusalLog) MarkSaved(s RefusalSnapshot) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.saved = s.version
}

// List returns the refusals, newest first.
func (l *RefusalLog) List(ctx context.Context) ([]Refusal, error) {
	if l.Env.Shared {
		_ = l.Merge(ctx) // The stored ones are still worth listing; the heartbeat retries and logs.
	}
	s := l.Snapshot().list
	if !l.Env.SoleWriter {
		if err := l.Env.View(ctx, func(v store.Reader) (err error) { s, err = readRefusals(v); return err }); err != nil {
			return nil, err
		}
	}
	slices.Reverse(s.List)
	return s.List, nil
}

// Remove removes the chosen refusals from the store, in the transaction that inTx runs,
// and then from memory, unless dry is set. It returns their number.
func (l *RefusalLog) Remove(chosen func(Refusal) bool, dry bool, inTx func(remove func(store.Tx) ([]Refusal, error)) error) (int, error) {
	snapshot := l.Snapshot()
	var removed []Refusal
	err := inTx(func(tx store.Tx) (_ []Refusal, err error) {
		s := snapshot.list
		if !l.Env.SoleWriter {
			if s, err = readRefusals(tx); err != nil {
				return nil, err
			}
		}
		removed, s.List = partition(s.List, chosen)
		if len(removed) == 0 {
			return nil, nil
		}
		return removed, store.SetStateJSON(tx, state.Refusals, s)
	})
	if err != nil {
		return 0, err
	}
	if !dry && len(removed) > 0 && l.Env.SoleWriter {
		l.removeFromMemory(removed, snapshot.version)
	}
	return len(removed), nil
}

// removeFromMemory drops refusals that Remove has deleted from the store. version is that
// of the snapshot that Remove stored.
func (l *RefusalLog) removeFromMemory(removed []Refusal, version int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.list.List = slices.DeleteFunc(l.list.List, func(x Refusal) bool {
		return slices.ContainsFunc(removed, func(r Refusal) bool { return r.ID == x.ID })
	})
	if l.version == version { // nothing was added meanwhile, so the store is current
		l.saved = version + 1
	}
	l.version++
}

// Merge moves the refusals in memory into a shared store.
func (l *RefusalLog) Merge(ctx context.Context) error {
	return l.queue.flush(ctx, l.Env, mergeSteps[Refusal]{
		series:      "refusals",
		takeBatches: l.takeBatches,
		update: func(keys *hostKeys, x Refusal) (_ Refusal, keep bool) {
			x.Sender, keep = keys.currentKey(x.Sender)
			return x, keep
		},
		merge: func(tx store.Tx, list []Refusal) error {
			s, err := readRefusals(tx)
			if err != nil {
				return err
			}
			s.mergeList(list)
			return store.SetStateJSON(tx, state.Refusals, s)
		},
	})
}

// takeBatches removes the refusals from memory and returns them as one batch, or none.
func (l *RefusalLog) takeBatches() (batches [][]Refusal) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.list.List) > 0 {
		batches = append(batches, l.list.List)
	}
	l.list.List = nil
	return batches
}
