package delivery

import (
	"context"
	"errors"
	"math/bits"

	"github.com/agentmbx/agentmbx/relay/store"
)

// errChanged: the delivery is not any more as it was read. Somebody else has it, a
// person resolved it, or more is to be told with it.
var errChanged = errors.New("the delivery has changed")

// ignoreChanged is err, save that a delivery that has changed is no failure.
func ignoreChanged(err error) error {
	if errors.Is(err, errChanged) {
		return nil
	}
	return err
}

// transition is a change of a delivery: from what the store has to what it is to have.
type transition struct{ from, to store.Delivery }

// apply makes the change in a transaction, errChanged when the delivery is not there as it
// was. again: it may have been made already.
func (o transition) apply(tx store.Tx, again bool) error {
	got, err := tx.Delivery(o.from.ID)
	switch {
	case errors.Is(err, store.ErrNotFound):
		return errChanged
	case err != nil:
		return err
	case sameStage(got, o.from), again && sameStage(got, o.to):
		return tx.PutDelivery(o.to)
	}
	return errChanged
}

// sameStage reports whether two are one delivery at one stage of its way. How many parts are
// confirmed is no stage: only the attempt itself changes that.
func sameStage(a, b store.Delivery) bool {
	return a.State == b.State && a.Attempts == b.Attempts && a.Alerts == b.Alerts && a.StartedAt.Equal(b.StartedAt) && a.NextAt.Equal(b.NextAt)
}

// commitTransition commits a change. Only its nil says that it is stored.
//
// A commit of unknown outcome is made again. By then either state may stand there, and
// the new one is written once more, since only a commit that was answered is known to
// be on the disk. Nobody else can have written it: one process at a time has the
// store, and one pass at a time runs. A stop does not keep it from being made.
func (c *Courier) commitTransition(ctx context.Context, o transition) (err error) {
	for _, again := range []bool{false, true} {
		err = c.options.Store.Update(context.WithoutCancel(ctx), func(tx store.Tx) error { return o.apply(tx, again) })
		if !errors.Is(err, store.ErrUnknownOutcome) {
			break
		}
	}
	return err
}

func confirmedParts(d store.Delivery) int { return bits.OnesCount64(d.Confirmed) }
