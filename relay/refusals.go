package relay

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Bounds of the sample of refused pushes. One host that sends nothing but
// nonsense must not push out what is known of the others.
const (
	maxRefusals      = 200
	maxRefusalsOfOne = 10
	maxRefusedText   = 200 // characters of an item id or a reason

	refusedName = "refused-pushes" // of the sample in the store
)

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

// sample is the refusals, the newest last, as the store has them.
type sample struct {
	LastID int64     `json:"last_id"` // an id is never given twice
	List   []Refusal `json:"refusals"`
}

// refusals is the sample in memory.
type refusals struct {
	storing sync.Mutex // held by who stores the sample, throughout its transaction
	mu      sync.Mutex
	sample  sample
	version int64 // grows with each change
	stored  int64 // the version that the store has

	queue mergeQueue[Refusal] // for a shared store
}

func (s *refusals) note(from Caller, itemID, reason string, now time.Time) {
	n := Refusal{At: now, Sender: from.Key, Name: from.Name, ItemID: wire.Cut(itemID, maxRefusedText), Reason: wire.Cut(reason, maxRefusedText), Count: 1}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.version++
	s.sample.add(n)
}

// add makes n the newest refusal. It assigns the ID, and adds the count of an earlier
// refusal with the same sender and reason.
func (s *sample) add(n Refusal) {
	n.ID = 0
	list := s.List
	first, ofOne := -1, 0 // of the same sender
	for i := range list {
		if list[i].Sender != n.Sender {
			continue
		}
		if list[i].Reason == n.Reason {
			n.ID, n.Count = list[i].ID, n.Count+list[i].Count
			list = slices.Delete(list, i, i+1)
			break
		}
		if ofOne++; first < 0 {
			first = i
		}
	}
	if n.ID == 0 {
		s.LastID++
		n.ID = s.LastID
		if ofOne >= maxRefusalsOfOne {
			list = slices.Delete(list, first, first+1)
		} else if len(list) >= maxRefusals {
			list = slices.Delete(list, 0, 1)
		}
	}
	s.List = append(list, n)
}

// move lists a host's refusals under its new key, so that a rotation does not
// give it more of the sample.
func (s *refusals) move(from, to wire.PublicKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sample.move(from, to) {
		s.version++
	}
}

func (s *sample) move(from, to wire.PublicKey) (moved bool) {
	for i := range s.List {
		if r := &s.List[i]; r.Sender == from {
			r.Sender, moved = to, true
		}
	}
	return moved
}

// now copies the sample, and names its version; changed tells that the store has
// another one.
func (s *refusals) now() (copied sample, version int64, changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	copied = sample{s.sample.LastID, slices.Clone(s.sample.List)}
	return copied, s.version, s.version != s.stored
}

// isStored notes that the store has a version.
func (s *refusals) isStored(version int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stored = version
}

// dismissed takes refusals out of memory that are out of the store, which had
// them in a version.
func (s *refusals) dismissed(gone []Refusal, version int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sample.List = slices.DeleteFunc(s.sample.List, func(x Refusal) bool {
		return slices.ContainsFunc(gone, func(g Refusal) bool { return g.ID == x.ID })
	})
	more := s.version != version // came in between
	if s.version++; !more {
		s.stored = s.version
	}
}

// loadRefusals reads the sample that the store has. One that can't be read is
// none: it decides nothing.
func loadRefusals(v store.Reader) (s sample, err error) {
	value, err := v.State(refusedName)
	if errors.Is(err, store.ErrNotFound) {
		return s, nil
	}
	if err != nil {
		return s, err
	}
	if json.Unmarshal(value, &s) != nil || len(s.List) > maxRefusals {
		return sample{}, nil
	}
	return s, nil
}

func (c *change) storeRefusals(s sample) error {
	value, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return c.SetState(refusedName, value)
}

// Refusals returns the recorded refusals, newest first. Those of other replicas are
// included up to their last heartbeat.
func (r *Relay) Refusals(ctx context.Context) ([]Refusal, error) {
	if r.Shared() {
		_ = r.mergeRefusals(ctx) // The stored ones are still worth listing; Beat retries and logs.
	}
	s, _, _ := r.refusals.now()
	if !r.ownsSamples() {
		err := r.store.View(ctx, func(v store.Reader) (err error) { s, err = loadRefusals(v); return err })
		if err != nil {
			return nil, storeError(err)
		}
	}
	slices.Reverse(s.List)
	return s.List, nil
}

// Dismiss removes the refusals with the given IDs, or all of them if ids is empty. It
// returns the number removed.
func (r *Relay) Dismiss(ctx context.Context, ids []int64, d Deed) (int, error) {
	if err := checkIDs(ids); err != nil {
		return 0, err
	}
	if r.Shared() {
		if err := r.mergeRefusals(ctx); err != nil {
			return 0, err
		}
	}
	chosen := func(x Refusal) bool { return len(ids) == 0 || slices.Contains(ids, x.ID) }
	return r.removeRefusals(chosen, d.Dry, func(remove func(*change) ([]Refusal, error)) error {
		return r.adminAction(ctx, "dismiss-refused", d, func(c *change, line *actionLine) (done bool, err error) {
			line.Refusals, err = remove(c)
			return len(line.Refusals) > 0, err
		})
	})
}

// forgetRefusals removes the hosts' refusals without naming them in the log.
func (r *Relay) forgetRefusals(ctx context.Context, hosts map[wire.PublicKey]bool) error {
	_, err := r.removeRefusals(func(x Refusal) bool { return hosts[x.Sender] }, false, func(remove func(*change) ([]Refusal, error)) error {
		return r.update(ctx, func(c *change) error { _, err := remove(c); return err })
	})
	return err
}

// removeRefusals removes the chosen refusals from the store, in the transaction that
// inTx runs, and then from memory. It returns their number.
func (r *Relay) removeRefusals(chosen func(Refusal) bool, dry bool, inTx func(remove func(*change) ([]Refusal, error)) error) (int, error) {
	r.refusals.storing.Lock()
	defer r.refusals.storing.Unlock()
	ours, version, _ := r.refusals.now()
	var gone []Refusal
	err := inTx(func(c *change) (_ []Refusal, err error) {
		s := ours
		if !r.ownsSamples() {
			if s, err = loadRefusals(c); err != nil {
				return nil, err
			}
		}
		left := sample{LastID: s.LastID}
		gone = nil
		for _, x := range s.List {
			if chosen(x) {
				gone = append(gone, x)
			} else {
				left.List = append(left.List, x)
			}
		}
		if len(gone) == 0 {
			return nil, nil
		}
		return gone, c.storeRefusals(left)
	})
	if err != nil {
		return 0, err
	}
	if !dry && len(gone) > 0 && r.ownsSamples() {
		r.refusals.dismissed(gone, version)
	}
	return len(gone), nil
}

func checkIDs(ids []int64) error {
	if len(ids) > MaxItems {
		return fmt.Errorf("%w: too many IDs: the limit is %d per request, got %d", ErrBadDeed, MaxItems, len(ids))
	}
	sorted := slices.Sorted(slices.Values(ids))
	if len(slices.Compact(sorted)) != len(ids) {
		return fmt.Errorf("%w: an ID is listed twice", ErrBadDeed)
	}
	return nil
}
