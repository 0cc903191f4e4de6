// Package embedded is the evidence outbox in the relay's own store. Each event is written
// in the transaction of the change that it records.
//
// An event about a host's mail is fenced by a session whose ID is the host's public key,
// always in version 1. Only a purge tombstones that session: a host that is revoked,
// blocked, rotated or forgotten keeps its history. Events about the relay, about access
// changes and about the mail of a revoked host are fenced by the relay's key, which is
// never tombstoned.
package embedded

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/internal/backend"
	"github.com/agentmbx/agentmbx/relay/store"
)

// Outbox is the evidence outbox in a relay's store. It is safe for concurrent use.
type Outbox struct {
	Now func() time.Time // nil means time.Now; set before the first call

	store store.Store
}

var (
	_ evidence.Outbox     = (*Outbox)(nil)
	_ evidence.Maintainer = (*Outbox)(nil)
)

// New returns the outbox in s. The caller remains responsible for closing s.
func New(s store.Store) *Outbox { return &Outbox{store: s} }

// RowOf converts a stored event to an evidence.Row.
func RowOf(e store.Evidence) evidence.Row {
	return evidence.Row{
		ID: e.ID, State: evidence.State(e.State), Attempts: e.Attempts, AvailableAt: e.AvailableAt, ClaimedAt: e.ClaimedAt, Reason: e.Reason,
		Event: evidence.Event{
			OrgID: e.Org, ID: e.EventID, Aggregate: e.Aggregate, AggregateSeq: e.AggregateSeq, Schema: evidence.Schema, Type: e.Type,
			Payload: json.RawMessage(e.Payload), DigestScheme: evidence.DigestScheme, Digest: hex.EncodeToString(e.Digest[:]), Class: evidence.Class(e.Class),
			Fence: evidence.Fence{Resource: e.Resource, ID: e.ResourceID, Version: e.ResourceVersion}, At: e.At,
		},
	}
}

func rowsOf(list []store.Evidence) []evidence.Row {
	rows := make([]evidence.Row, len(list))
	for i, e := range list {
		rows[i] = RowOf(e)
	}
	return rows
}

// Claim implements [evidence.Outbox].
func (o *Outbox) Claim(ctx context.Context, n int, now time.Time) (rows []evidence.Row, err error) {
	now = backend.Millis(now)
	return store.Update(ctx, o.store, func(tx store.Tx) ([]evidence.Row, error) {
		due, err := tx.DueEvidence(now, n)
		if err != nil {
			return nil, err
		}
		for i := range due {
			e := &due[i]
			e.State, e.ClaimedAt = store.EvidenceInFlight, now
			e.Attempts++
			if err := tx.MoveEvidence(*e); err != nil {
				return nil, err
			}
		}
		return rowsOf(due), nil
	})
}

// Finish implements [evidence.Outbox]. Poison events of a purged host are dropped: they count
// as done, and their State in outcomes is cleared.
func (o *Outbox) Finish(ctx context.Context, outcomes []evidence.Outcome) (done int, err error) {
	now := backend.Now(o.Now)
	var lost, dropped []int
	ctx = store.WithPrefetch(ctx, func(r store.Reader) {
		for _, end := range outcomes {
			_, _ = r.Evidence(end.ID)
		}
	})
	err = o.store.Update(ctx, func(tx store.Tx) error {
		lost, dropped = nil, nil
		for i, end := range outcomes {
			e, err := tx.Evidence(end.ID)
			if err != nil && !errors.Is(err, store.ErrNotFound) {
				return err
			}
			if err != nil || !isCurrentClaim(e, end) {
				lost = append(lost, i)
				continue
			}
			e.State, e.Reason = string(end.State), backend.Reason(end.Reason)
			switch end.State {
			case evidence.Pending:
				e.Attempts--
				e.AvailableAt = backend.Millis(end.AvailableAt)
			case evidence.Failed:
				e.AvailableAt = backend.Millis(end.AvailableAt)
			case evidence.Delivered:
				e.DeliveredAt = now
			case evidence.Poison:
				// The sink has tombstoned a purged host, so the operator has nothing to decide.
				if purged, err := isFencedByPurged(tx, e); err != nil {
					return err
				} else if purged {
					if err := tx.DropEvidence(e.ID); err != nil {
						return err
					}
					dropped = append(dropped, i)
					continue
				}
			}
			if err := tx.MoveEvidence(e); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	for _, i := range append(dropped, lost...) {
		outcomes[i].State = ""
	}
	return len(outcomes) - len(lost), nil
}

// isCurrentClaim reports whether e is still held by the claim that the outcome ends.
func isCurrentClaim(e store.Evidence, end evidence.Outcome) bool {
	return e.State == store.EvidenceInFlight && e.Attempts == end.Attempts && e.ClaimedAt.Equal(end.ClaimedAt)
}

// recoverBatchSize limits the claims recovered in one transaction. There are never more
// than a few batches of claims.
const recoverBatchSize = 10_000

// Recover implements [evidence.Outbox].
func (o *Outbox) Recover(ctx context.Context, claimedBefore, now time.Time) (recovered int, err error) {
	claimedBefore, now = backend.Millis(claimedBefore), backend.Millis(now)
	find := func(r store.Reader, limit int) ([]store.Evidence, error) {
		stale, err := r.StaleEvidence(claimedBefore, limit)
		ahead, err2 := r.AheadEvidence(now.Add(evidence.MaxAhead), limit)
		return append(stale, ahead...), errors.Join(err, err2)
	}
	// Usually there is nothing to recover, so avoid a write transaction.
	first, err := store.View(ctx, o.store, func(r store.Reader) ([]store.Evidence, error) { return find(r, 1) })
	if len(first) == 0 {
		return 0, err
	}
	return store.Update(ctx, o.store, func(tx store.Tx) (recovered int, err error) {
		list, err := find(tx, recoverBatchSize)
		if err != nil {
			return 0, err
		}
		for _, e := range list {
			if e.State == store.EvidenceInFlight {
				e.State = store.EvidencePending
				recovered++
			}
			e.AvailableAt = now
			if err := tx.MoveEvidence(e); err != nil {
				return 0, err
			}
		}
		return recovered, nil
	})
}

// Ready checks that the store can be read.
func (o *Outbox) Ready(ctx context.Context) error {
	_, err := o.Counts(ctx)
	return err
}

// Close does nothing, because the caller of New owns the store.
func (o *Outbox) Close() error { return nil }
