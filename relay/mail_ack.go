package relay

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// lowSpaceBatch is how many items one transaction removes when the disk is nearly
// full. Removing small items writes about as many bytes as they hold, so one large
// transaction may never fit.
const lowSpaceBatch = 64

// AckResult is the state of a queue after an ack.
type AckResult struct {
	AckedThrough, Deleted, HeadSeq int64
}

// Ack removes the caller's items whose seq is at most through, which is a JSON number. It
// returns an [*Error] with the queue's [Position] if epoch is not current, or if through is
// not an integer from 0 to the queue's head. A seq beyond the head suggests that the store
// was rolled back.
func (r *Relay) Ack(ctx context.Context, caller Caller, epoch string, through float64) (a AckResult, err error) {
	ctx = r.withPrefetch(ctx, caller, r.now(), func(p prefetcher) { p.readForAck(epoch, through) })
	return r.ackQueue(ctx, caller, func(tx *txn) (int64, int64, error) {
		in, err := tx.Info()
		if err != nil {
			return 0, 0, err
		}
		head, err := tx.Head(caller.Key)
		if err != nil {
			return 0, 0, err
		}
		at := &Position{in.Epoch, head}
		if epoch != in.Epoch {
			return 0, 0, epochChangedError(at)
		}
		inQueue := through >= 0 && through <= float64(head) // false for NaN
		if !inQueue || through != float64(int64(through)) {
			return 0, 0, &Error{Kind: BadRequest, Code: "BAD_ACK", Text: "through is no sequence number of this queue", At: at}
		}
		return int64(through), head, nil
	})
}

// ackQueue acknowledges the caller's items through the seq that check returns. It
// uses one transaction, or several if the disk is too full for that.
func (r *Relay) ackQueue(ctx context.Context, caller Caller, check func(*txn) (through, head int64, err error)) (AckResult, error) {
	var deleted int64
	for full := false; ; {
		var a AckResult
		var partial bool
		err := r.updateAs(ctx, caller, func(tx *txn) error {
			through, head, err := check(tx)
			if err != nil {
				return err
			}
			end := through
			if full || !tx.Room() {
				if end, err = tx.batchEnd(caller.Key, through); err != nil {
					return err
				}
			}
			partial = end < through
			a, err = tx.ackItems(caller.Key, end, head)
			return err
		})
		switch {
		case !full && isStoreFull(err):
			full = true
		case err != nil:
			return AckResult{}, err
		case partial:
			deleted, full = deleted+a.Deleted, true
		default:
			a.Deleted += deleted
			return a, nil
		}
	}
}

// batchEnd returns the seq of the queue's lowSpaceBatch-th item, or through if that is lower.
func (tx *txn) batchEnd(target wire.PublicKey, through int64) (int64, error) {
	n := 0
	err := tx.Items(store.ItemMark{Target: target}, func(it store.Item) bool {
		if it.Target != target || it.Seq >= through {
			return false
		}
		n++
		if n == lowSpaceBatch {
			through = it.Seq
		}
		return n < lowSpaceBatch
	})
	return through, err
}

func (tx *txn) ackItems(target wire.PublicKey, through, head int64) (AckResult, error) {
	deleted, err := tx.AckThrough(target, through)
	if err != nil {
		return AckResult{}, err
	}
	acked, err := tx.Acked(target)
	if err != nil {
		return AckResult{}, err
	}
	return AckResult{acked, deleted, head}, tx.emitEffect(Effect{Kind: Acked, Host: target, Seq: through, Count: deleted})
}
