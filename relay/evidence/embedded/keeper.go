package embedded

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/internal/backend"
	"github.com/agentmbx/agentmbx/relay/internal/storetx"
	"github.com/agentmbx/agentmbx/relay/store"
)

// Put writes events as evidence.Producer has it, in a transaction of their own. What
// the relay itself does is written by a Producer.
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
	return storetx.Update(ctx, o.store, func(tx store.Tx) (written int, err error) {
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

// eventRow is a checked event as the store keeps it.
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

// Counts says how many events stand where, as evidence.Keeper has it.
func (o *Outbox) Counts(ctx context.Context) (c evidence.Counts, err error) {
	counts, err := storetx.View(ctx, o.store, store.Reader.EvidenceCounts)
	return CountsOf(counts), err
}

// CountsOf are counts of the store as others know them.
func CountsOf(n store.EvidenceCounts) evidence.Counts {
	c := evidence.Counts{ByState: make(map[evidence.State]int64, len(n.ByState)), Oldest: n.Oldest, Claimed: n.Claimed}
	for state, n := range n.ByState {
		c.ByState[evidence.State(state)] = n
	}
	return c
}

// Poisoned lists poisoned events, as evidence.Keeper has it.
func (o *Outbox) Poisoned(ctx context.Context, before int64, n int) (rows []evidence.Row, err error) {
	list, err := storetx.View(ctx, o.store, func(r store.Reader) ([]store.Evidence, error) { return r.PoisonEvidence(before, n) })
	return rowsOf(list), err
}

// Requeue makes a poisoned event pending again, as evidence.Keeper has it.
func (o *Outbox) Requeue(ctx context.Context, id int64, now time.Time) error {
	return o.store.Update(ctx, func(tx store.Tx) error { _, err := Requeue(tx, id, now); return err })
}

// Discard removes a poisoned event, as evidence.Keeper has it.
func (o *Outbox) Discard(ctx context.Context, id int64) error {
	return o.store.Update(ctx, func(tx store.Tx) error { _, err := Discard(tx, id); return err })
}

// Requeue makes a poisoned event pending again in a transaction of the caller's, and
// answers it as it was. evidence.ErrNoEvent.
func Requeue(tx store.Tx, id int64, now time.Time) (was store.Evidence, err error) {
	was, err = readPoisoned(tx, id)
	if err != nil {
		return was, err
	}
	e := was
	e.State, e.Attempts, e.AvailableAt = store.EvidencePending, 0, backend.Millis(now)
	return was, tx.MoveEvidence(e)
}

// Discard removes a poisoned event in a transaction of the caller's, and answers it as
// it was. evidence.ErrNoEvent.
func Discard(tx store.Tx, id int64) (was store.Evidence, err error) {
	was, err = readPoisoned(tx, id)
	if err != nil {
		return was, err
	}
	return was, tx.DropEvidence(id)
}

func readPoisoned(r store.Reader, id int64) (store.Evidence, error) {
	e, err := r.Evidence(id)
	if errors.Is(err, store.ErrNotFound) || err == nil && e.State != store.EvidencePoison {
		return e, evidence.ErrNoEvent
	}
	return e, err
}

// Prune removes events that were delivered long ago, as evidence.Keeper has it.
func (o *Outbox) Prune(ctx context.Context, before time.Time, n int) (pruned int, err error) {
	count, err := storetx.Update(ctx, o.store, func(tx store.Tx) (int64, error) { return tx.PruneEvidence(backend.Millis(before), n) })
	return int(count), err
}
