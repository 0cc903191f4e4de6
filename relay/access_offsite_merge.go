package relay

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/internal/staterow"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
)

var errAwaitingMerge = newError(Unavailable, "BUSY", "the relay must check its revocations before it serves hosts; try again")

// MalformedMergeMark is the reason that [AwaitingMerge] returns for a mark that it cannot decode.
const MalformedMergeMark = "its state row " + staterow.AwaitingMerge + " is malformed"

// AwaitingMerge returns why the store may lack revocations that are off-site, or "".
func AwaitingMerge(r store.Reader) (reason string, err error) {
	value, err := storeio.State(r, staterow.AwaitingMerge)
	if err != nil || value == nil {
		return "", err
	}
	if json.Unmarshal(value, &reason) != nil || reason == "" {
		return MalformedMergeMark, nil
	}
	return reason, nil
}

// SetAwaitingMerge marks the store until [Relay.MergeAccess], or removes the mark if reason is "".
func SetAwaitingMerge(tx store.Tx, reason string) error {
	if reason == "" {
		return tx.SetState(staterow.AwaitingMerge, nil)
	}
	return storeio.SetStateJSON(tx, staterow.AwaitingMerge, reason)
}

// markUnlessMarked is like SetAwaitingMerge, but keeps an earlier reason, on which the next start
// may depend.
func markUnlessMarked(tx store.Tx, reason string) error {
	if earlier, err := AwaitingMerge(tx); err != nil || earlier != "" {
		return err
	}
	return SetAwaitingMerge(tx, reason)
}

// checkMerged refuses all hosts while the relay is suspended or the store is marked; see
// Options.RequireMerge. A mark is set only before the start or together with a new epoch, so it
// is read once in each epoch.
func (r *Relay) checkMerged(v store.Reader) error {
	if r.Suspended() {
		return errStoreReplaced
	}
	if !r.requireMerge {
		return nil
	}
	in, err := v.Info()
	if err != nil {
		return err
	}
	if merged := r.mergedEpoch.Load(); merged != nil && *merged == in.Epoch {
		return nil
	}
	reason, err := AwaitingMerge(v)
	if err != nil {
		return err
	}
	if reason != "" {
		return errAwaitingMerge
	}
	r.mergedEpoch.Store(&in.Epoch)
	return nil
}

// noteAwaitedMerge records for [Relay.Ready] whether hosts wait for a merge.
func (r *Relay) noteAwaitedMerge(v store.Reader) error {
	err := r.checkMerged(v)
	r.awaitsMerge.Store(errors.Is(err, errAwaitingMerge))
	if errors.Is(err, errAwaitingMerge) || errors.Is(err, errStoreReplaced) {
		return nil
	}
	return err
}

// mergeEntry is the change in the relay log's "merge" entry.
type mergeEntry struct {
	Lacked   int      `json:"lacked"`
	Warnings []string `json:"warnings,omitempty"`
}

// MergeAccess runs merge, which adds the off-site record to the store and returns how many of
// its entries the store lacked. If there were any, the store has gone back in time, so it gets
// a new epoch. The same transaction removes the mark of [SetAwaitingMerge].
func (r *Relay) MergeAccess(ctx context.Context, merge func(store.Tx) (lacked int, warnings []string, err error)) error {
	var result mergeEntry
	err := r.update(ctx, func(tx *txn) (err error) {
		if result.Lacked, result.Warnings, err = merge(tx); err != nil {
			return err
		}
		var errRecord error
		if result.Lacked > 0 {
			errRecord = tx.recordMerge(result)
		}
		errUnmark := SetAwaitingMerge(tx, "")
		return errors.Join(errRecord, errUnmark)
	})
	if err != nil {
		return fmt.Errorf("merge the bucket's revocations: %w", err)
	}
	if result.Lacked > 0 {
		r.log.Warn("the store had gone back in time; merged the bucket's revocations and rotated the epoch", "changes", result.Lacked, "warnings", result.Warnings)
	}
	return nil
}

// recordMerge rotates the epoch of a store that lacked entries, and logs the merge.
func (tx *txn) recordMerge(result mergeEntry) error {
	reason := "the store had gone back in time, and " + display.Plural(result.Lacked, "admin change") + " from the bucket had to be merged"
	_, errEpoch := tx.rotateEpochNow(store.ActorRestore, strings.Join(append([]string{reason}, result.Warnings...), "; "))
	entry := newActionEntry("merge", store.ActorRestore, reason, tx.r.now())
	entry.Change = result
	errLog := tx.logAction(entry)
	if err := errors.Join(errEpoch, errLog); err != nil {
		return err
	}
	return tx.countAccessChange()
}
