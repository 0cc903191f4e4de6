package relay

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/store"
)

// MergeMail runs merge, which queues waiting mail from the bucket and returns the items that the
// store lacked. If there are any, the store has gone back in time. It then gets a new epoch in the
// same transaction, unless rotate is false because an earlier call has given it one.
func (r *Control) MergeMail(ctx context.Context, rotate bool, merge func(store.Tx) ([]store.Item, error)) (added int, err error) {
	const reason = "the store had gone back in time, and waiting mail from the bucket had to be merged"
	var items []store.Item
	var epoch string
	err = r.update(ctx, func(tx *txn) (err error) {
		epoch = ""
		if items, err = merge(tx); err == nil && rotate && len(items) > 0 {
			epoch, err = tx.rotateEpochNow(store.ActorRestore, reason)
		}
		return err
	})
	for _, it := range items { // even after an error, because the commit may have succeeded
		r.polls.Wake(it.Target)
	}
	if err != nil {
		return 0, fmt.Errorf("merge waiting mail from the bucket: %w", err)
	}
	if epoch != "" {
		r.logEpochRotation(epoch, store.ActorRestore, reason)
	}
	return len(items), nil
}
