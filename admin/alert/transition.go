package alert

import (
	"context"
	"errors"
	"math/bits"

	"github.com/agentmbx/agentmbx/relay/store"
)

// errChanged means that a delivery changed after it was read, because another process took
// it, the operator resolved it or alerts were added to it.
var errChanged = errors.New("the delivery has changed")

// ignoreChanged returns nil for errChanged, and err otherwise.
func ignoreChanged(err error) error {
	if errors.Is(err, errChanged) {
		return nil
	}
	return err
}

// transition is a compare-and-swap of one stored delivery.
type transition struct{ from, to store.Delivery }

// apply stores t.to if the delivery still matches t.from, and returns errChanged otherwise.
// With again, a delivery that already matches t.to is accepted too.
func (t transition) apply(tx store.Tx, again bool) error {
	got, err := tx.Delivery(t.from.ID)
	switch {
	case errors.Is(err, store.ErrNotFound):
		return errChanged
	case err != nil:
		return err
	case sameStage(got, t.from), again && sameStage(got, t.to):
		return tx.PutDelivery(t.to)
	}
	return errChanged
}

// sameStage reports whether two versions of a delivery are at the same stage. It ignores
// the confirmed parts, which only the running attempt changes.
func sameStage(a, b store.Delivery) bool {
	return a.State == b.State && a.Attempts == b.Attempts && a.Alerts == b.Alerts && a.StartedAt.Equal(b.StartedAt) && a.NextAt.Equal(b.NextAt)
}

// commitTransition applies t in a transaction, even if ctx is cancelled. The change is
// durable only if it returns nil.
//
// If a commit's outcome is unknown, it tries once more. It then writes the new state even
// if that is already visible, because only an acknowledged commit is known to be on disk.
// No other writer can have stored that state, because only one pass runs at a time.
func (dp *Dispatcher) commitTransition(ctx context.Context, t transition) (err error) {
	for _, again := range []bool{false, true} {
		err = dp.options.Store.Update(context.WithoutCancel(ctx), func(tx store.Tx) error { return t.apply(tx, again) })
		if !errors.Is(err, store.ErrUnknownOutcome) {
			break
		}
	}
	return err
}

func confirmedParts(d store.Delivery) int { return bits.OnesCount64(d.Confirmed) }
