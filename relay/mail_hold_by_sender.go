package relay

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// MailOp is a change to all the mail of one sender.
type MailOp string

// Values of MailOp.
const (
	MailHold        MailOp = "hold"         // holds queued items
	MailRelease     MailOp = "release"      // releases held items
	MailDiscard     MailOp = "discard"      // discards queued and held items
	MailDiscardHeld MailOp = "discard-held" // discards held items
)

func (op MailOp) selects(it store.Item) bool { return op == MailDiscard || it.Held == (op != MailHold) }

// MailBatch is the result of one call of [Control.ChangeSenderMail].
type MailBatch struct {
	Items   int64            `json:"items"`
	Bytes   int64            `json:"bytes"`
	Targets []wire.PublicKey `json:"targets"`           // the queues of those items
	Skipped map[string]int   `json:"skipped,omitempty"` // unchanged items by Outcome.Problem
	Next    ItemRef          `json:"next,omitzero"`     // the cursor for the next call; zero after the last
}

const (
	maxScanned      = 20 * MaxItems // about how many rows one call reads
	sharedMailBatch = 100           // above sharedBatch, because each batch adds a log entry

	problemDiscarded = "discarded before a restore: discard it again, or release it by its SEQ"
)

// ChangeSenderMail applies op to the next batch of the mail that a host has sent under any of
// its keys. A batch is one transaction within [MaxItems] and [MaxActionBytes]. It may be empty
// without being the last. A dry run only counts items, so that it delays no write.
//
// Unlike [Control.Discard], it queues notices beyond the sender's quota. A blocked sender cannot
// pull them, so the quota would keep a large flood from being discarded.
func (r *Control) ChangeSenderMail(ctx context.Context, sender wire.PublicKey, op MailOp, after ItemRef, act Action) (MailBatch, error) {
	action, err := r.senderAction(op, act)
	if err != nil {
		return MailBatch{}, err
	}
	b := MailBatch{Skipped: map[string]int{}}
	var items []store.Item
	err = r.view(ctx, func(v store.Reader) (err error) {
		items, b.Next, err = scanSenderMail(v, sender, op, after)
		return err
	})
	if err != nil || len(items) == 0 {
		return b, err
	}
	if r.Shared() && !act.Dry && len(items) > sharedMailBatch {
		items = items[:sharedMailBatch]
		b.Next = ItemRef{Target: items[len(items)-1].Target, Seq: items[len(items)-1].Seq}
	}
	refs, outcomes := make([]ItemRef, len(items)), make([]Outcome, len(items))
	for i, it := range items {
		refs[i] = ItemRef{it.Target, it.Seq, it.ID}
	}
	if !act.Dry {
		outcomes, err = r.applyToItems(ctx, refs, act, action)
	}
	if isStoreFull(err) && len(refs) > lowSpaceBatch {
		outcomes, err = r.applyToItems(ctx, refs[:lowSpaceBatch], act, action)
	}
	if err != nil {
		return MailBatch{}, err
	}
	for i, it := range items {
		if i == len(outcomes) || outcomes[i].Problem == ProblemLater {
			b.Next = refs[i-1]
			break
		}
		if problem := outcomes[i].Problem; problem != "" {
			b.Skipped[problem]++
			continue
		}
		b.Items, b.Bytes, b.Targets = b.Items+1, b.Bytes+it.Size, append(b.Targets, it.Target)
	}
	b.Targets = slices.Compact(b.Targets)
	return b, nil
}

func (r *Control) senderAction(op MailOp, act Action) (itemAction, error) {
	discard := itemAction{"discard", false, (*txn).findHeldItem, discardItem(true)}
	switch op {
	case MailHold:
		return itemAction{"hold", true, (*txn).findQueuedItem, act.holdItem}, nil
	case MailRelease:
		return itemAction{"release", true, (*txn).findHeldItem, (*txn).releaseUnlessDiscarded}, nil
	case MailDiscard:
		discard.find = (*txn).findItem
	case MailDiscardHeld:
	default:
		return discard, fmt.Errorf("%w: op must be hold, release, discard or discard-held", ErrBadAction)
	}
	if r.lacksKey() { // the notices must be signed
		return discard, fmt.Errorf("discard: %w", ErrDetached)
	}
	return discard, nil
}

// findItem returns the queued or held item that o identifies, or sets o.Problem.
func (tx *txn) findItem(o *Outcome) (store.Item, error) {
	if it, err := tx.findQueuedItem(o); err != nil || o.Problem != ProblemHeld {
		return it, err
	}
	o.Problem = ""
	return tx.findHeldItem(o)
}

func (tx *txn) releaseUnlessDiscarded(now time.Time, o *Outcome, it store.Item) error {
	if discarded, err := tx.wasDiscarded(it); err != nil || discarded {
		o.Problem = problemDiscarded
		return err
	}
	return tx.releaseItem(now, o, it)
}

// scanSenderMail returns up to MaxItems items that op selects, ordered by target and seq, and
// the cursor to continue from. It reads only queues that have mail from the sender.
func scanSenderMail(v store.Reader, sender wire.PublicKey, op MailOp, at ItemRef) (found []store.Item, next ItemRef, err error) {
	keys, err := HostKeys(v, sender)
	if err != nil {
		return nil, at, err
	}
	for scanned := 0; scanned < maxScanned; {
		page, err := v.QueueItems(at.Target, at.Seq, MaxItems)
		if err != nil {
			return nil, at, err
		}
		for _, it := range page {
			at.Seq = it.Seq
			if op.selects(it) && slices.Contains(keys, it.Sender) {
				found = append(found, it)
			}
			if len(found) == MaxItems {
				return found, at, nil
			}
		}
		if len(page) < MaxItems {
			if at, err = nextQueue(v, keys, at.Target); err != nil || at.Target.IsZero() {
				return found, at, err
			}
		}
		scanned += len(page) + len(keys)
	}
	return found, at, nil
}

// nextQueue returns a cursor at the start of the next queue that has mail from one of the
// senders, or zero.
func nextQueue(v store.Reader, senders []wire.PublicKey, after wire.PublicKey) (next ItemRef, err error) {
	prefetchShares(v, senders, after)
	for _, sender := range senders {
		err := v.SharesOf(sender, after, func(target wire.PublicKey, _ store.Usage) bool {
			if next.Target.IsZero() || bytes.Compare(target[:], next.Target[:]) < 0 {
				next.Target = target
			}
			return false
		})
		if err != nil {
			return next, err
		}
	}
	return next, nil
}

// holdSentMail holds the queued items of the senders. It logs them as [Control.Hold] does,
// but MaxActionBytes does not apply.
func (tx *txn) holdSentMail(senders []wire.PublicKey, act Action) (held int, err error) {
	targets := map[wire.PublicKey]bool{}
	prefetchShares(tx, senders, wire.PublicKey{})
	for _, sender := range senders {
		err := tx.SharesOf(sender, wire.PublicKey{}, func(target wire.PublicKey, _ store.Usage) bool { targets[target] = true; return true })
		if err != nil {
			return 0, err
		}
	}
	var refs []ItemRef
	for target := range targets {
		err := tx.Items(store.ItemMark{Target: target}, func(it store.Item) bool {
			if it.Target == target && slices.Contains(senders, it.Sender) {
				refs = append(refs, ItemRef{target, it.Seq, it.ID})
			}
			return it.Target == target
		})
		if err != nil {
			return 0, err
		}
	}
	for batch := range slices.Chunk(refs, MaxItems) {
		entry := newActionEntry("hold", act.Actor, act.Reason, tx.r.now())
		if _, err := tx.applyItemAction(&entry, batch, itemAction{"hold", false, (*txn).findQueuedItem, act.holdItem}); err != nil {
			return 0, err
		}
		if err := tx.logAction(entry); err != nil {
			return 0, err
		}
	}
	return len(refs), nil
}
