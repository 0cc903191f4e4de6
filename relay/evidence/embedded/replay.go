package embedded

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/internal/backend"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// replayBatchSize limits a transaction, because pushes wait for it.
const replayBatchSize = 1000

// eventLister lists events in the manner of store.Reader.PoisonEvidence.
type eventLister func(r store.Reader, before int64, limit int) ([]store.Evidence, error)

// replayEvents makes the listed events that match pending again. They are due from the time they
// happened, so that they reach the sink in their original order.
func replayEvents(ctx context.Context, st store.Store, now time.Time, list eventLister, match func(store.Evidence) bool) (replayed int64, err error) {
	for before := int64(0); ; {
		var page []store.Evidence
		var n int64
		if err := st.Update(ctx, func(tx store.Tx) (err error) {
			n = 0
			if page, err = list(tx, before, replayBatchSize); err != nil {
				return err
			}
			for _, e := range page {
				if !match(e) {
					continue
				}
				e.State, e.Attempts, e.DeliveredAt, e.Reason, e.AvailableAt = store.EvidencePending, 0, time.Time{}, "", e.At
				if e.At.After(now) {
					e.AvailableAt = backend.Millis(now)
				}
				if err := tx.MoveEvidence(e); err != nil {
					return err
				}
				n++
			}
			return nil
		}); err != nil {
			return replayed, err
		}
		replayed += n
		if len(page) < replayBatchSize {
			return replayed, nil
		}
		before = page[len(page)-1].ID
	}
}

// restoreRevoked removes the tombstones that version 0.6 wrote for revoked hosts, and
// projects again what the store still has of those hosts. The tombstones go last, so that
// an interrupted run is repeated.
func (p *Projector) restoreRevoked(ctx context.Context, file fileSink) error {
	sessions, err := file.Tombstones(ctx)
	if err != nil {
		return err
	}
	revoked, err := p.matchingHosts(ctx, sessions, func(e store.Enrolment) bool { return !e.Live() && !e.Purged() })
	if err != nil || len(revoked) == 0 {
		return err
	}
	var events int64
	for _, list := range []eventLister{store.Reader.DeliveredEvidence, store.Reader.PoisonEvidence} {
		n, err := replayEvents(ctx, p.options.Store, p.options.Now(), list, func(e store.Evidence) bool { return revoked[e.ResourceID] })
		events += n
		if err != nil {
			return err
		}
	}
	for id := range revoked {
		if err := file.RemoveTombstone(ctx, id); err != nil {
			return err
		}
	}
	p.options.Log.Warn("an earlier version deleted the evidence of revoked hosts; restoring the events that are still in the store", "hosts", len(revoked), "events", events)
	return nil
}

// tombstonePurged removes the events of purged hosts from a file that missed the purge,
// such as an older copy.
func (p *Projector) tombstonePurged(ctx context.Context, file fileSink) error {
	sessions, err := file.Sessions(ctx)
	if err != nil {
		return err
	}
	purged, err := p.matchingHosts(ctx, sessions, store.Enrolment.Purged)
	if err != nil {
		return err
	}
	for id := range purged {
		last, err := file.Last(ctx, id) // the store no longer has the host's organisation
		if err != nil {
			return err
		}
		last.Fence.Version = math.MaxInt64
		if err := file.Bury(ctx, []evidence.Event{last}); err != nil {
			return err
		}
	}
	return nil
}

// matchingHosts returns the sessions that are keys of hosts whose enrolment matches.
func (p *Projector) matchingHosts(ctx context.Context, sessions []string, match func(store.Enrolment) bool) (map[string]bool, error) {
	return store.View(ctx, p.options.Store, func(r store.Reader) (map[string]bool, error) {
		found := map[string]bool{}
		for _, id := range sessions {
			key, err := wire.ParsePublicKey(id)
			if err != nil {
				continue
			}
			if e, err := r.Enrolment(key); err == nil && match(e) {
				found[id] = true
			} else if err != nil && !errors.Is(err, store.ErrNotFound) {
				return nil, err
			}
		}
		return found, nil
	})
}
