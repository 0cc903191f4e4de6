package alert

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// MarkStoreReplaced records the operator's statement that the store was replaced by an older copy. Its
// pending alerts may already have been sent, so the next pass marks them for review before
// it sends anything.
func MarkStoreReplaced(tx store.Tx, at time.Time) error {
	return store.SetStateJSON(tx, state.Copied, at.Truncate(time.Millisecond)) // alert times have this precision
}

// copiedAt returns the time that MarkStoreReplaced recorded, or store.ErrNotFound.
func copiedAt(r store.Reader) (at time.Time, err error) {
	b, err := r.State(state.Copied)
	if err == nil {
		err = json.Unmarshal(b, &at)
	}
	return at, err
}

// reviewAfterCopy marks pending deliveries for review if MarkStoreReplaced was called.
func (dp *Dispatcher) reviewAfterCopy(ctx context.Context) error {
	for {
		at, err := store.View(ctx, dp.options.Store, copiedAt)
		if errors.Is(err, store.ErrNotFound) {
			return nil
		}
		n := 0
		if err == nil {
			n, err = store.Update(ctx, dp.options.Store, func(tx store.Tx) (int, error) { return dp.reviewCopiedPage(tx, at) })
		}
		if err != nil {
			return fmt.Errorf("check alert deliveries after the store was replaced by a copy: %w", err)
		}
		if n > 0 {
			dp.log.Warn("the store is an older copy; its pending alerts may already have been sent", "deliveries", n, "see", "agentmbx relay admin alerts list")
		}
	}
}

// reviewCopiedPage does one transaction's work for reviewAfterCopy. It first routes the
// alerts from before at. It then marks the deliveries that were due by at for review, and
// returns their number. Later deliveries cannot have been sent. When none remain, it clears
// the record that MarkStoreReplaced made.
func (dp *Dispatcher) reviewCopiedPage(tx store.Tx, at time.Time) (n int, err error) {
	alerts, err := tx.Alerts(alertPageSize)
	if err != nil {
		return 0, err
	}
	if alerts = slices.DeleteFunc(alerts, func(a store.Alert) bool { return !a.At.Before(at) }); len(alerts) > 0 {
		return 0, dp.convertAlerts(tx, alerts, at)
	}
	for _, ch := range dp.settings.Load().Channels {
		due, err := tx.DueDeliveries(ch.Name(), at, updatePageSize)
		for _, d := range due {
			if d.StartedAt.IsZero() {
				d.StartedAt = d.NextAt
			}
			sent := doubtful("the store is an older copy, so this alert may already have been sent")
			err = errors.Join(err, tx.PutDelivery(dp.applyResult(d, sent, dp.now())))
		}
		if err != nil || len(due) > 0 {
			return len(due), err
		}
	}
	return 0, tx.SetState(state.Copied, nil)
}
