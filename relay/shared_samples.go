package relay

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// On a shared store, a replica keeps in memory only the refusals and rejections since
// its last heartbeat, and merges them into the stored ones.

// hostKeys finds out what other replicas did to the keys in a sample. It reads each key
// once, and stops reading at the first error.
type hostKeys struct {
	v         store.Reader
	successor map[wire.PublicKey]wire.PublicKey // zero for a purged key
	err       error
}

// current returns the key that a host has now, or false if the host was purged.
func (h *hostKeys) current(key wire.PublicKey) (wire.PublicKey, bool) {
	if key.IsZero() || h.err != nil {
		return key, true
	}
	next, known := h.successor[key]
	if !known {
		e, err := h.v.Enrolment(key)
		switch {
		case err != nil || e.Live():
			next, h.err = key, present(err)
		case !e.Purged():
			next, h.err = currentKey(h.v, key)
		}
		if h.successor == nil {
			h.successor = map[wire.PublicKey]wire.PublicKey{}
		}
		h.successor[key] = next
	}
	return next, !next.IsZero()
}

func (h *hostKeys) purged(key wire.PublicKey) bool {
	_, ok := h.current(key)
	return !ok
}

func (r *Relay) mergeRefusals(ctx context.Context) error {
	return r.refusals.queue.flush(ctx, r, mergeSteps[Refusal]{
		series: "refusals",
		take:   r.refusals.take,
		update: func(keys *hostKeys, x Refusal) (_ Refusal, keep bool) {
			x.Sender, keep = keys.current(x.Sender)
			return x, keep
		},
		merge: func(c *change, list []Refusal) error {
			s, err := loadRefusals(c)
			if err != nil {
				return err
			}
			s.merge(list)
			return c.storeRefusals(s)
		},
	})
}

// take removes the refusals from memory and returns them as one batch, or none.
func (s *refusals) take() [][]Refusal {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := s.sample.List
	if s.sample.List = nil; len(list) == 0 {
		return nil
	}
	return [][]Refusal{list}
}

// merge adds refusals that may be older than those in s.
func (s *sample) merge(list []Refusal) {
	for _, x := range list {
		i := slices.IndexFunc(s.List, func(old Refusal) bool { return old.Sender == x.Sender && old.Reason == x.Reason })
		if i >= 0 && s.List[i].At.After(x.At) {
			s.List[i].Count += x.Count
		} else {
			s.add(x)
		}
	}
	slices.SortStableFunc(s.List, func(a, b Refusal) int { return a.At.Compare(b.At) })
}

func (r *Relay) mergeRejections(ctx context.Context) error {
	return r.rejections.queue.flush(ctx, r, mergeSteps[Rejection]{
		series: "rejections",
		take:   r.rejections.take,
		update: func(keys *hostKeys, x Rejection) (_ Rejection, keep bool) {
			x.Sender, keep = keys.current(x.Sender)
			return x, keep && !keys.purged(x.Target) && !keys.purged(x.Cause)
		},
		merge: (*change).addRejections,
	})
}

// take removes the rejections from memory and returns a batch for each shard with any.
func (l *rejectionLog) take() (batches [][]Rejection) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.shards {
		if s := &l.shards[i]; len(s.entries) > 0 {
			batches = append(batches, s.list())
			*s = rejectionShard{}
		}
	}
	return batches
}

// merge adds rejections that may be older than those in s.
func (s *rejectionShard) merge(list []Rejection) {
	for _, x := range list {
		old, ok := s.entries[x.key()]
		if !ok {
			s.add(x)
			continue
		}
		if old.LastAt.After(x.LastAt) {
			old, x = x, old
		}
		if x.Count += old.Count; old.FirstAt.Before(x.FirstAt) {
			x.FirstAt = old.FirstAt
		}
		s.entries[x.key()] = x
	}
}

// addRejections merges rejections into their stored shards.
func (c *change) addRejections(list []Rejection) error {
	byShard := map[int][]Rejection{}
	for _, x := range list {
		byShard[shardOf(x.Sender)] = append(byShard[shardOf(x.Sender)], x)
	}
	for _, i := range slices.Sorted(maps.Keys(byShard)) {
		stored, err := readShard(c, i)
		if err != nil {
			return err
		}
		var s rejectionShard
		s.merge(stored)
		s.merge(byShard[i])
		if err := c.putShard(i, s.list()); err != nil {
			return err
		}
	}
	return nil
}

// cutRejections removes the matching rejections from a stored shard and returns them.
func (c *change) cutRejections(shard int, match func(Rejection) bool) (cut []Rejection, err error) {
	list, err := readShard(c, shard)
	kept := []Rejection{}
	for _, x := range list {
		if match(x) {
			cut = append(cut, x)
		} else {
			kept = append(kept, x)
		}
	}
	if len(cut) == 0 {
		return nil, err
	}
	return cut, c.putShard(shard, kept)
}

// removeStoredRejections removes the matching rejections, one shard per transaction.
func (r *Relay) removeStoredRejections(ctx context.Context, match func(Rejection) bool) error {
	for i := range rejectionShards {
		var list []Rejection
		err := r.store.View(ctx, func(v store.Reader) (err error) { list, err = readShard(v, i); return err })
		if err == nil && slices.ContainsFunc(list, match) {
			err = r.update(ctx, func(c *change) error { _, err := c.cutRejections(i, match); return err })
		}
		if err != nil {
			return storeError(err)
		}
	}
	return nil
}

// moveStoredSamples lists a host's stored refusals and rejections under its new key.
func (c *change) moveStoredSamples(from, to wire.PublicKey) error {
	list, err := c.cutRejections(shardOf(from), func(x Rejection) bool { return x.Sender == from })
	if err != nil {
		return err
	}
	for i := range list {
		list[i].Sender = to
	}
	if err := c.addRejections(list); err != nil {
		return err
	}
	s, err := loadRefusals(c)
	if err != nil || !s.move(from, to) {
		return err
	}
	return c.storeRefusals(s)
}

// mergePending adds the requests in memory to the stored pending list.
func (r *Relay) mergePending(ctx context.Context) error {
	p := r.pending
	p.saving.Lock()
	defer p.saving.Unlock()
	hosts := p.snapshot()
	if len(hosts) == 0 || !p.saves.Allow("", r.now()) {
		return nil
	}
	err := r.update(ctx, func(c *change) error {
		now, err := r.storeTime(c)
		if err != nil {
			return err
		}
		return c.editPending(func(stored *pendingList) {
			for _, h := range hosts {
				stored.note(h.Key, h.Name, h.Address, now)
			}
			stored.dirty = true
		})
	})
	if err == nil {
		keys := make([]wire.PublicKey, len(hosts))
		for i, h := range hosts {
			keys[i] = h.Key
		}
		p.remove(keys...)
	}
	return err
}

// removePending removes hosts from the pending list of a shared store.
func (c *change) removePending(keys ...wire.PublicKey) error {
	if !c.r.Shared() {
		return nil
	}
	return c.editPending(func(stored *pendingList) { stored.remove(keys...) })
}

// editPending rewrites the stored pending list if edit leaves it dirty.
func (c *change) editPending(edit func(*pendingList)) (err error) {
	var stored pendingList
	if stored.hosts, err = storedPending(c); err != nil {
		return err
	}
	if edit(&stored); !stored.dirty {
		return nil
	}
	value, err := json.Marshal(stored.hosts)
	if err != nil {
		return err
	}
	return c.SetState(pendingStateRow, value)
}

// mergeSeen stores a batch of last-seen times. It first reads which ones no other
// replica has stored, to keep its transactions short.
func (r *Relay) mergeSeen(ctx context.Context) error {
	hosts := r.seen.batch()
	if len(hosts) == 0 {
		return nil
	}
	for chunk := range slices.Chunk(hosts, sharedBatch) {
		var due []*sightingOf
		err := r.store.View(ctx, func(v store.Reader) (err error) {
			due = nil
			for i := range chunk {
				h := &chunk[i]
				if h.stored, err = v.Seen(h.key); err != nil {
					return err
				}
				if h.at.Sub(h.stored) >= seenEvery {
					due = append(due, h)
				}
			}
			return nil
		})
		if err == nil && len(due) > 0 {
			err = r.update(ctx, func(c *change) error {
				for _, h := range due {
					if err := c.sawHost(h); err != nil {
						return err
					}
				}
				return nil
			})
		}
		if err != nil {
			return storeError(err)
		}
		r.seen.stored(chunk)
	}
	return nil
}
