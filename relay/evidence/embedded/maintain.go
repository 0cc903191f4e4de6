package embedded

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/internal/backend"
	"github.com/agentmbx/agentmbx/relay/store"
)

// Put writes events in their own transaction, like [evidence.Producer.Put]. The relay's own
// events are written by [Producer] instead.
func (o *Outbox) Put(ctx context.Context, events []evidence.Event) (written int, err error) {
	now := backend.Now(o.Now)
	rows := make([]store.Evidence, len(events))
	for i, e := range events {
		if e, err = evidence.Check(e, now); err != nil {
			return 0, err
		}
		if rows[i], err = eventRow(e, now); err != nil {
			return 0, err
		}
	}
	return store.Update(ctx, o.store, func(tx store.Tx) (written int, err error) {
		for _, e := range rows {
			was, err := tx.EvidenceOf(e.EventID)
			switch {
			case errors.Is(err, store.ErrNotFound):
				if err := tx.AddEvidence(e); err != nil {
					return 0, err
				}
				written++
			case err != nil:
				return 0, err
			case was.Org != e.Org || was.Type != e.Type || was.Aggregate != e.Aggregate || was.AggregateSeq != e.AggregateSeq || was.Digest != e.Digest:
				return 0, &evidence.RefusedError{Code: evidence.CodeExists, Text: "event_id belongs to a different event"}
			}
		}
		return written, nil
	})
}

// eventRow converts a checked event to its stored form.
func eventRow(e evidence.Event, now time.Time) (store.Evidence, error) {
	row := store.Evidence{
		EventID: e.ID, Org: e.OrgID, Aggregate: e.Aggregate, AggregateSeq: e.AggregateSeq, Type: e.Type, Class: string(e.Class),
		Resource: e.Fence.Resource, ResourceID: e.Fence.ID, ResourceVersion: e.Fence.Version, At: e.At, AvailableAt: now, Payload: string(e.Payload),
	}
	digest, err := hex.DecodeString(e.Digest)
	if err != nil {
		return row, fmt.Errorf("digest of an event: %w", err)
	}
	copy(row.Digest[:], digest)
	return row, nil
}

// Counts implements [evidence.Maintainer].
func (o *Outbox) Counts(ctx context.Context) (c evidence.Counts, err error) {
	counts, err := store.View(ctx, o.store, store.Reader.EvidenceCounts)
	return CountsOf(counts), err
}

// CountsOf converts the store's counts to evidence.Counts.
func CountsOf(n store.EvidenceCounts) evidence.Counts {
	c := evidence.Counts{ByState: make(map[evidence.State]int64, len(n.ByState)), Oldest: n.Oldest, Claimed: n.Claimed}
	for state, n := range n.ByState {
		c.ByState[evidence.State(state)] = n
	}
	return c
}

// Poisoned implements [evidence.Maintainer].
func (o *Outbox) Poisoned(ctx context.Context, before int64, n int) (rows []evidence.Row, err error) {
	list, err := store.View(ctx, o.store, func(r store.Reader) ([]store.Evidence, error) { return r.PoisonEvidence(before, n) })
	return rowsOf(list), err
}

// Requeue implements [evidence.Maintainer].
func (o *Outbox) Requeue(ctx context.Context, id int64, now time.Time) error {
	return o.store.Update(ctx, func(tx store.Tx) error { _, err := Requeue(tx, id, now); return err })
}

// Discard implements [evidence.Maintainer].
func (o *Outbox) Discard(ctx context.Context, id int64) error {
	return o.store.Update(ctx, func(tx store.Tx) error { _, err := Discard(tx, id); return err })
}

// Requeue makes a poison event pending again in tx, and returns the event as it was. It
// returns evidence.ErrNoEvent if no poison event has that ID.
func Requeue(tx store.Tx, id int64, now time.Time) (was store.Evidence, err error) {
	was, err = readPoisoned(tx, id)
	if err != nil {
		return was, err
	}
	e := was
	e.State, e.Attempts, e.AvailableAt = store.EvidencePending, 0, backend.Millis(now)
	return was, tx.MoveEvidence(e)
}

// Discard deletes a poison event in tx and returns it. It returns evidence.ErrNoEvent if no
// poison event has that ID.
func Discard(tx store.Tx, id int64) (was store.Evidence, err error) {
	was, err = readPoisoned(tx, id)
	if err != nil {
		return was, err
	}
	return was, tx.DropEvidence(id)
}

func readPoisoned(r store.Reader, id int64) (store.Evidence, error) {
	e, err := r.Evidence(id)
	switch {
	case errors.Is(err, store.ErrNotFound):
		return e, evidence.ErrNoEvent
	case err != nil:
		return e, err
	case e.State != store.EvidencePoison:
		return e, evidence.ErrNoEvent
	}
	return e, nil
}

// Prune implements [evidence.Maintainer].
func (o *Outbox) Prune(ctx context.Context, before time.Time, n int) (pruned int, err error) {
	count, err := store.Update(ctx, o.store, func(tx store.Tx) (int64, error) { return tx.PruneEvidence(backend.Millis(before), n) })
	return int(count), err
}
