package telemetry

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// RejectionLog keeps the recent rejections of every sender.
type RejectionLog struct {
	Env *Env

	saving sync.Mutex // held during Save, so that an older copy never replaces a newer one
	mu     sync.Mutex
	shards [rejectionShards]rejectionShard

	queue mergeQueue[Rejection] // for a shared store
}

// Load reads the stored rejections. Call it before any other method.
func (l *RejectionLog) Load(v store.Reader) error {
	for i := range l.shards {
		list, err := readShard(v, i)
		if err != nil {
			return err
		}
		l.Add(list)
		l.shards[i].dirty = false
	}
	return nil
}

// Add counts rejections in memory.
func (l *RejectionLog) Add(list []Rejection) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, x := range list {
		l.shards[shardOf(x.Sender)].addOne(x)
	}
}

// Cut removes the matching rejections from memory and returns them.
func (l *RejectionLog) Cut(match func(Rejection) bool) []Rejection {
	return l.findInMemory(match, true)
}

// findInMemory returns the entries that match, and removes them if remove is set.
func (l *RejectionLog) findInMemory(match func(Rejection) bool, remove bool) (list []Rejection) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.shards {
		s := &l.shards[i]
		for k, x := range s.entries {
			if !match(x) {
				continue
			}
			list = append(list, x)
			if remove {
				delete(s.entries, k)
				s.dirty = true
			}
		}
	}
	return list
}

// Find returns the matching rejections in memory and in the store, newest first.
func (l *RejectionLog) Find(ctx context.Context, match func(Rejection) bool) ([]Rejection, error) {
	complete := l
	if !l.Env.SoleWriter {
		complete = &RejectionLog{}
		if err := l.Env.View(ctx, complete.Load); err != nil {
			return nil, err
		}
		// Memory is read last, so that a concurrent merge cannot count an entry twice.
		for _, x := range l.findInMemory(func(Rejection) bool { return true }, false) {
			complete.shards[shardOf(x.Sender)].mergeList([]Rejection{x})
		}
	}
	list := complete.findInMemory(match, false)
	slices.SortFunc(list, newestRejectionFirst)
	return list, nil
}

// Move lists a sender's rejections in memory under its new key, so that a rotation does
// not give it a second share of the log.
func (l *RejectionLog) Move(from, to wire.PublicKey) {
	l.Add(withSender(to, l.Cut(func(x Rejection) bool { return x.Sender == from })))
}

// MoveStored is [RejectionLog.Move] for the rejections in a shared store.
func (l *RejectionLog) MoveStored(tx store.Tx, from, to wire.PublicKey) error {
	list, err := cutFromShard(tx, shardOf(from), func(x Rejection) bool { return x.Sender == from })
	if err != nil {
		return err
	}
	return mergeIntoShards(tx, withSender(to, list))
}

func withSender(sender wire.PublicKey, list []Rejection) []Rejection {
	for i := range list {
		list[i].Sender = sender
	}
	return list
}

// Save writes each changed shard in its own transaction. An empty shard keeps its row,
// because a restore would otherwise bring back the backup's rejections.
func (l *RejectionLog) Save(ctx context.Context) error {
	l.saving.Lock()
	defer l.saving.Unlock()
	for i := range l.shards {
		s := &l.shards[i]
		l.mu.Lock()
		if !s.dirty {
			l.mu.Unlock()
			continue
		}
		list := s.listEntries()
		s.dirty = false
		l.mu.Unlock()

		value, err := json.Marshal(list) // outside the transaction, which blocks pushes
		if err == nil {
			err = l.Env.Update(ctx, func(tx store.Tx) error { return tx.SetState(shardName(i), value) })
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

// Remove removes the matching rejections from memory and from the store.
func (l *RejectionLog) Remove(ctx context.Context, match func(Rejection) bool) error {
	l.Cut(match)
	if l.Env.SoleWriter {
		return l.Save(ctx)
	}
	return l.RemoveStored(ctx, match)
}

// RemoveStored removes the matching rejections from the store, one shard per transaction.
func (l *RejectionLog) RemoveStored(ctx context.Context, match func(Rejection) bool) error {
	for i := range rejectionShards {
		var list []Rejection
		err := l.Env.View(ctx, func(v store.Reader) (err error) { list, err = readShard(v, i); return err })
		if err == nil && slices.ContainsFunc(list, match) {
			err = l.Env.Update(ctx, func(tx store.Tx) error { _, err := cutFromShard(tx, i, match); return err })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Merge moves the rejections in memory into a shared store.
func (l *RejectionLog) Merge(ctx context.Context) error {
	return l.queue.flush(ctx, l.Env, mergeSteps[Rejection]{
		series:      "rejections",
		takeBatches: l.takeBatches,
		update: func(keys *hostKeys, x Rejection) (_ Rejection, keep bool) {
			x.Sender, keep = keys.currentKey(x.Sender)
			return x, keep && !keys.isPurged(x.Target) && !keys.isPurged(x.Cause)
		},
		merge: mergeIntoShards,
	})
}

// takeBatches removes the rejections from memory and returns a batch for each shard with any.
func (l *RejectionLog) takeBatches() (batches [][]Rejection) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.shards {
		if s := &l.shards[i]; len(s.entries) > 0 {
			batches = append(batches, s.listEntries())
			*s = rejectionShard{}
		}
	}
	return batches
}
