package relay

import (
	"context"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/internal/telemetry"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Refusals returns the recorded refusals, newest first. Those of other replicas are
// included up to their last heartbeat.
func (r *Relay) Refusals(ctx context.Context) ([]Refusal, error) {
	found, err := r.refusals.List(ctx)
	if found == nil {
		return nil, err
	}
	list := make([]Refusal, len(found))
	for i, x := range found {
		list[i] = Refusal(x)
	}
	return list, err
}

// Dismiss removes the refusals with the given IDs, or all of them if ids is empty. It
// returns the number removed.
func (r *Relay) Dismiss(ctx context.Context, ids []int64, d Deed) (int, error) {
	if err := checkIDs(ids); err != nil {
		return 0, err
	}
	if r.Shared() {
		if err := r.refusals.Merge(ctx); err != nil {
			return 0, err
		}
	}
	r.saving.Lock()
	defer r.saving.Unlock()
	chosen := func(x telemetry.Refusal) bool { return len(ids) == 0 || slices.Contains(ids, x.ID) }
	return r.refusals.Remove(chosen, d.Dry, func(remove func(store.Tx) ([]telemetry.Refusal, error)) error {
		return r.runAdminAction(ctx, "dismiss-refused", d, func(c *txn, entry *actionEntry) (done bool, err error) {
			entry.Refusals, err = remove(c)
			return len(entry.Refusals) > 0, err
		})
	})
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

// forgetRejections removes the rejections and refusals that name any of the hosts, from
// memory and from the store. It does not name the hosts in the relay log.
func (r *Relay) forgetRejections(ctx context.Context, hosts map[wire.PublicKey]bool) error {
	err := r.rejections.Remove(ctx, func(x telemetry.Rejection) bool { return hosts[x.Sender] || hosts[x.Target] || hosts[x.Cause] })
	if err != nil {
		return err
	}
	r.saving.Lock()
	defer r.saving.Unlock()
	_, err = r.refusals.Remove(func(x telemetry.Refusal) bool { return hosts[x.Sender] }, false, func(remove func(store.Tx) ([]telemetry.Refusal, error)) error {
		return r.update(ctx, func(c *txn) error { _, err := remove(c); return err })
	})
	return err
}
