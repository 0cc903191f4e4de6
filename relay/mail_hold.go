package relay

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ItemRef identifies an item. All three fields must match, so an action on an item that
// has since moved reports [ProblemGone] and never affects another item.
type ItemRef struct {
	Target wire.PublicKey `json:"target"`
	Seq    int64          `json:"seq"`
	ID     string         `json:"id"`
}

// Compare orders items by target and then by seq.
func (ref ItemRef) Compare(other ItemRef) int {
	return cmp.Or(bytes.Compare(ref.Target[:], other.Target[:]), cmp.Compare(ref.Seq, other.Seq))
}

// Outcome is the result of an admin action for one item.
type Outcome struct {
	ItemRef
	Done    bool   `json:"done"`
	NewSeq  int64  `json:"new_seq,omitempty"` // set for a released item
	Notice  string `json:"notice,omitempty"`  // a Notice constant, for a discarded or damaged item
	Problem string `json:"problem,omitempty"` // a Problem constant, if Done is false
}

// Values of Outcome.Problem.
const (
	ProblemGone       = "gone" // acked, expired, moved or discarded
	ProblemHeld       = "held already"
	ProblemNotHeld    = "not held: hold it first"
	ProblemNoHost     = "its host is revoked: discard it, or let it expire"          // from Release
	ProblemSenderFull = "its sender's queue is full: the notice of it finds no room" // from Discard
	ProblemDamaged    = "damaged on disk: discard it; its sender has to send it again"
	ProblemLater      = "left for another call: this one moves 8 MiB at most" // not attempted; see MaxActionBytes
)

// MaxActionBytes limits the mail that one call of [Control.Hold] or [Control.Release] moves,
// because other writes wait meanwhile. The first item is moved whatever its size. The
// item that would exceed the limit and all later ones get [ProblemLater].
// [Control.Discard] moves no data and is not limited.
const MaxActionBytes = 8 << 20

// Hold moves queued items into quarantine, where pulls and acks ignore them. Held items
// keep their dedup rows and sequence numbers. They still count against quotas and still
// expire.
func (r *Control) Hold(ctx context.Context, refs []ItemRef, act Action) ([]Outcome, error) {
	return r.applyToItems(ctx, refs, act, itemAction{"hold", true, (*txn).findQueuedItem, act.holdItem})
}

func (act Action) holdItem(tx *txn, now time.Time, _ *Outcome, it store.Item) error {
	if err := tx.Hold(it.Target, it.Seq, now, act.Actor, act.Reason); err != nil {
		return err
	}
	it.Held = true
	return tx.emitEffect(Effect{Kind: Held, At: now, Host: it.Target, Item: it, Seq: it.Seq})
}

// Release moves held items to the end of their queues. Each gets a new seq, because its
// host may have acknowledged the old one. An item that has expired is removed by the
// next sweep. A damaged item stays held.
func (r *Control) Release(ctx context.Context, refs []ItemRef, act Action) ([]Outcome, error) {
	return r.applyToItems(ctx, refs, act, itemAction{"release", true, (*txn).findHeldItem, (*txn).releaseItem})
}

func (tx *txn) releaseItem(now time.Time, o *Outcome, it store.Item) error {
	e, err := tx.Enrolment(it.Target)
	if err := ignoreNotFound(err); err != nil {
		return err
	}
	if err != nil || !e.Live() {
		o.Problem = ProblemNoHost
		return nil
	}
	if err := tx.refuseDamaged(o, it, now); err != nil || o.Problem != "" {
		return err
	}
	if o.NewSeq, err = tx.Release(it.Target, it.Seq); err != nil {
		return err
	}
	it.Held, it.Seq = false, o.NewSeq
	return tx.emitEffect(Effect{Kind: Released, At: now, Host: it.Target, Item: it, Seq: it.Seq})
}

// Discard removes held items and sends their senders a signed discard notice with the
// current time as expired_at. An item stays held if its sender's queue is too full for
// the notice. Dedup rows are kept, so a retry is a duplicate. Discard returns
// [ErrDetached] if the relay has no key.
func (r *Control) Discard(ctx context.Context, refs []ItemRef, act Action) ([]Outcome, error) {
	if r.lacksKey() { // the notices must be signed
		return nil, fmt.Errorf("discard: %w", ErrDetached)
	}
	return r.applyToItems(ctx, refs, act, itemAction{"discard", false, (*txn).findHeldItem, discardItem(false)})
}

// discardItem returns the function that discards an item and notifies its sender.
func discardItem(ignoreQuota bool) func(*txn, time.Time, *Outcome, store.Item) error {
	return func(tx *txn, now time.Time, o *Outcome, it store.Item) error {
		notice, noticeResult, err := tx.makeNotice(it, now, now, wire.MakeDiscardNotice)
		if err != nil {
			return err
		}
		if noticeResult == noticeOverQuota {
			if !ignoreQuota {
				o.Problem = ProblemSenderFull
				return nil
			}
			noticeResult = NoticeQueued
		}
		o.Notice = noticeResult
		if err := tx.dropItem(it, store.CopyDiscarded, now, notice, noticeResult); err != nil {
			return err
		}
		return tx.emitEffect(Effect{Kind: Discarded, At: now, Host: it.Target, Item: it, Seq: it.Seq})
	}
}

// itemAction is an admin action on items. find returns the stored item, and apply changes
// it. Either may set o.Problem to skip the item.
type itemAction struct {
	op    string
	moves bool // apply copies items between tables, so MaxActionBytes applies
	find  func(tx *txn, o *Outcome) (store.Item, error)
	apply func(tx *txn, now time.Time, o *Outcome, it store.Item) error
}

// applyToItems applies an action to the items in one transaction. It works in order of
// target and seq, so that mail keeps its order whatever the order of refs. The outcomes are
// in the order of refs.
func (r *Control) applyToItems(ctx context.Context, refs []ItemRef, act Action, action itemAction) ([]Outcome, error) {
	if err := checkRefs(refs); err != nil {
		return nil, err
	}
	var list []Outcome
	err := r.runAdminAction(ctx, action.op, act, func(tx *txn, entry *actionEntry) (done bool, err error) {
		list, err = tx.applyItemAction(entry, refs, action)
		return entry.Items > 0, err
	})
	if err != nil {
		return nil, err
	}
	return list, nil
}

// applyItemAction does the work of applyToItems, and adds the changed items to entry.
func (tx *txn) applyItemAction(entry *actionEntry, refs []ItemRef, action itemAction) ([]Outcome, error) {
	list := make([]Outcome, len(refs))
	moved := int64(0)
	indexes := sortedIndexes(refs)
	itemFailed := func(i int, err error) error {
		return fmt.Errorf("%s, item %d of %d: %w", action.op, i+1, len(refs), err)
	}
	for n, i := range indexes {
		o := &list[i]
		o.ItemRef = refs[i]
		it, err := action.find(tx, o)
		if err != nil {
			return nil, itemFailed(i, err)
		}
		if o.Problem != "" {
			continue
		}
		if action.moves && moved > 0 && moved+it.Size > MaxActionBytes {
			for _, i := range indexes[n:] {
				list[i] = Outcome{ItemRef: refs[i], Problem: ProblemLater}
			}
			break
		}
		if err := action.apply(tx, entry.at, o, it); err != nil {
			return nil, itemFailed(i, err)
		}
		if o.Problem != "" {
			continue
		}
		o.Done = true
		moved += it.Size
		entry.addItem(it, *o)
	}
	return list, nil
}

// sortedIndexes returns the indexes of refs, sorted by target and seq.
func sortedIndexes(refs []ItemRef) []int {
	indexes := make([]int, len(refs))
	for i := range refs {
		indexes[i] = i
	}
	slices.SortFunc(indexes, func(a, b int) int { return refs[a].Compare(refs[b]) })
	return indexes
}

func checkRefs(refs []ItemRef) error {
	switch {
	case len(refs) == 0:
		return fmt.Errorf("%w: no items given", ErrBadAction)
	case len(refs) > MaxItems:
		return fmt.Errorf("%w: too many items: the limit is %d per request, got %d", ErrBadAction, MaxItems, len(refs))
	}
	seen := make(map[store.ItemMark]bool, len(refs))
	for _, ref := range refs {
		at := store.ItemMark{Target: ref.Target, Seq: ref.Seq}
		switch {
		case ref.Target.IsZero() || ref.Seq <= 0 || ref.ID == "":
			return fmt.Errorf("%w: each item requires a target, seq and id", ErrBadAction)
		case seen[at]:
			return fmt.Errorf("%w: item %d of %s is listed twice", ErrBadAction, ref.Seq, ref.Target.Fingerprint())
		}
		seen[at] = true
	}
	return nil
}

// findQueuedItem returns the queued item that o identifies, or sets o.Problem.
func (tx *txn) findQueuedItem(o *Outcome) (store.Item, error) {
	it, err := tx.Item(o.Target, o.Seq)
	if err == nil && it.ID == o.ID {
		return it, nil
	}
	if ignoreNotFound(err) != nil {
		return it, err
	}
	held, err := tx.HeldItem(o.Target, o.Seq)
	o.setMissing(held.ID, ProblemHeld)
	return it, ignoreNotFound(err)
}

// findHeldItem returns the held item that o identifies, or sets o.Problem.
func (tx *txn) findHeldItem(o *Outcome) (store.Item, error) {
	held, err := tx.HeldItem(o.Target, o.Seq)
	if err == nil && held.ID == o.ID {
		held.Held = true
		return held.Item, nil
	}
	if ignoreNotFound(err) != nil {
		return held.Item, err
	}
	it, err := tx.Item(o.Target, o.Seq)
	o.setMissing(it.ID, ProblemNotHeld)
	return held.Item, ignoreNotFound(err)
}

// setMissing sets o.Problem for an item that was not found. otherID is the ID at the same
// seq in the other table (queue or quarantine). If that is o's ID, the problem is
// problemIfMoved, and otherwise ProblemGone.
func (o *Outcome) setMissing(otherID, problemIfMoved string) {
	o.Problem = ProblemGone
	if otherID == o.ID {
		o.Problem = problemIfMoved
	}
}
