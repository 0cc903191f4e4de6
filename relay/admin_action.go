package relay

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/rows"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Each admin action is one transaction, with an entry in the relay log that says who
// did it and why.

// ItemRef identifies an item. All three fields must match, so an action on an item that
// has since moved reports [ProblemGone] and never affects another item.
type ItemRef struct {
	Target wire.PublicKey `json:"target"`
	Seq    int64          `json:"seq"`
	ID     string         `json:"id"`
}

// Deed is the actor and reason of an admin action. If Dry is set, the action runs and
// is rolled back, so it reports exactly what would change.
type Deed struct {
	Actor, Reason string
	Dry           bool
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
	ProblemLater      = "left for another call: this one moves 8 MiB at most" // not attempted; see MaxDeedBytes
)

// MaxItems is the maximum number of items in one admin action.
const MaxItems = 500

// MaxDeedBytes limits the mail that one call of [Relay.Hold] or [Relay.Release] moves,
// because other writes wait meanwhile. The first item is moved whatever its size. The
// item that would exceed the limit and all later ones get [ProblemLater].
// [Relay.Discard] moves no data and is not limited.
const MaxDeedBytes = 8 << 20

// ErrBadDeed means that the arguments of an admin action are invalid.
var ErrBadDeed = errors.New("bad request")

// errDryRun rolls back a dry run.
var errDryRun = errors.New("dry run")

// actionEntry is the relay log entry of an admin action.
type actionEntry struct {
	V      int    `json:"v"`
	Type   string `json:"type"`
	At     string `json:"at"`
	Actor  string `json:"actor"`
	Reason string `json:"reason"`

	Items    int            `json:"items,omitempty"` // how many
	Groups   []*itemGroup   `json:"groups,omitempty"`
	Host     *hostEntry     `json:"host,omitempty"`
	Denial   *denialEntry   `json:"denial,omitempty"`
	Added    int64          `json:"added,omitempty"`    // denials of an issuer's list
	Denials  []*denialEntry `json:"denials,omitempty"`  // the first of them
	Replaced []int64        `json:"replaced,omitempty"` // ids of denials
	Refusals []Refusal      `json:"refusals,omitempty"`
	Change   any            `json:"change,omitempty"` // details that depend on the action

	op     string
	at     time.Time
	groups map[itemKind]*itemGroup
}

func newActionEntry(op, actor, reason string, at time.Time) actionEntry {
	return actionEntry{V: 1, Type: "relay-" + op, At: wire.FormatTime(at), Actor: actor, Reason: reason, op: op, at: at}
}

// maxLoggedDenials is how many denials of a list a line of the log names.
const maxLoggedDenials = 50

// itemGroup are the items of a deed that are alike: a line of 500 says of each only
// what is its own.
type itemGroup struct {
	itemKind
	Bytes int64       `json:"bytes"` // together
	Items []itemEntry `json:"items"`
}

type itemKind struct {
	Target wire.PublicKey `json:"target"`
	Sender wire.PublicKey `json:"sender"`
	Kind   string         `json:"kind"`
	Notice string         `json:"notice,omitempty"`
}

type itemEntry struct {
	Seq    int64  `json:"seq"`
	ID     string `json:"id"`
	NewSeq int64  `json:"new_seq,omitempty"`
}

// addItem notes an item that something was done to.
func (l *actionEntry) addItem(it store.Item, o Outcome) {
	l.Items++
	kind := itemKind{o.Target, it.Sender, it.Kind, o.Notice}
	g, ok := l.groups[kind]
	if !ok {
		g = &itemGroup{itemKind: kind}
		if l.groups == nil {
			l.groups = map[itemKind]*itemGroup{}
		}
		l.groups[kind], l.Groups = g, append(l.Groups, g)
	}
	g.Bytes += it.Size
	g.Items = append(g.Items, itemEntry{o.Seq, o.ID, o.NewSeq})
}

// runAdminAction runs fn in one transaction. fn fills in the log entry, which is written
// if fn returns true.
func (r *Relay) runAdminAction(ctx context.Context, op string, d Deed, fn func(c *txn, entry *actionEntry) (done bool, err error)) error {
	now := r.now()
	var done bool
	err := r.update(ctx, func(c *txn) (err error) {
		entry := newActionEntry(op, d.Actor, d.Reason, now)
		if done, err = fn(c, &entry); err == nil && done {
			err = c.logAction(entry)
		}
		if err == nil && d.Dry {
			err = errDryRun
		}
		return err
	})
	if errors.Is(err, errDryRun) {
		return nil
	}
	if err == nil && done {
		r.log.Info("admin action applied", "op", op, "actor", d.Actor, "reason", d.Reason)
	}
	return err
}

func (c *txn) logAction(entry actionEntry) error {
	return rows.AppendLog(c, entry.at, entry.op, entry)
}

// itemAction is something that is done to items. find answers an item as it is, and do
// does it; either sets o.Problem instead where it can't be done.
type itemAction struct {
	op    string
	moves bool // whole items, from one table to another
	find  func(c *txn, o *Outcome) (store.Item, error)
	apply func(c *txn, now time.Time, o *Outcome, it store.Item) error
}

// applyToItems does something to each of the items in one transaction, in the order of
// target and seq: mail keeps its order, however it was named. Outcomes come in the
// order of refs.
func (r *Relay) applyToItems(ctx context.Context, refs []ItemRef, d Deed, what itemAction) ([]Outcome, error) {
	if err := checkRefs(refs); err != nil {
		return nil, err
	}
	var list []Outcome
	err := r.runAdminAction(ctx, what.op, d, func(c *txn, entry *actionEntry) (bool, error) {
		list = make([]Outcome, len(refs))
		moved := int64(0)
		indexes := sortedIndexes(refs)
		for n, i := range indexes {
			o := &list[i]
			o.ItemRef = refs[i]
			it, err := what.find(c, o)
			if err == nil && o.Problem == "" {
				if what.moves && moved > 0 && moved+it.Size > MaxDeedBytes {
					for _, i := range indexes[n:] {
						list[i] = Outcome{ItemRef: refs[i], Problem: ProblemLater}
					}
					break
				}
				err = what.apply(c, entry.at, o, it)
			}
			if err != nil {
				return false, fmt.Errorf("%s, item %d of %d: %w", what.op, i+1, len(refs), err)
			}
			if o.Problem != "" {
				continue
			}
			o.Done = true
			moved += it.Size
			entry.addItem(it, *o)
		}
		return entry.Items > 0, nil
	})
	if err != nil {
		return nil, err
	}
	return list, nil
}

// Compare orders items by target and then by seq.
func (r ItemRef) Compare(other ItemRef) int {
	return cmp.Or(bytes.Compare(r.Target[:], other.Target[:]), cmp.Compare(r.Seq, other.Seq))
}

// sortedIndexes lists the places of refs, by target and seq.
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
		return fmt.Errorf("%w: no items given", ErrBadDeed)
	case len(refs) > MaxItems:
		return fmt.Errorf("%w: too many items: the limit is %d per request, got %d", ErrBadDeed, MaxItems, len(refs))
	}
	seen := make(map[store.ItemMark]bool, len(refs))
	for _, ref := range refs {
		at := store.ItemMark{Target: ref.Target, Seq: ref.Seq}
		switch {
		case ref.Target.IsZero() || ref.Seq <= 0 || ref.ID == "":
			return fmt.Errorf("%w: each item requires a target, seq and id", ErrBadDeed)
		case seen[at]:
			return fmt.Errorf("%w: item %d of %s is listed twice", ErrBadDeed, ref.Seq, ref.Target.Fingerprint())
		}
		seen[at] = true
	}
	return nil
}

// findQueuedItem is the queued item that o names; without it o says why.
func (c *txn) findQueuedItem(o *Outcome) (store.Item, error) {
	it, err := c.Item(o.Target, o.Seq)
	if err == nil && it.ID == o.ID {
		return it, nil
	}
	if err == nil || errors.Is(err, store.ErrNotFound) {
		var held store.HeldItem
		held, err = c.HeldItem(o.Target, o.Seq)
		o.setMissing(held.ID, ProblemHeld)
	}
	return it, ignoreNotFound(err)
}

// findHeldItem is the held item that o names; without it o says why.
func (c *txn) findHeldItem(o *Outcome) (store.Item, error) {
	held, err := c.HeldItem(o.Target, o.Seq)
	if err == nil && held.ID == o.ID {
		return held.Item, nil
	}
	if err == nil || errors.Is(err, store.ErrNotFound) {
		var it store.Item
		it, err = c.Item(o.Target, o.Seq)
		o.setMissing(it.ID, ProblemNotHeld)
	}
	return held.Item, ignoreNotFound(err)
}

// setMissing says why an item is not where it was looked for: elsewhere is the id of
// what stands under its number in the other place.
func (o *Outcome) setMissing(elsewhere, exists string) {
	o.Problem = ProblemGone
	if elsewhere == o.ID {
		o.Problem = exists
	}
}

// ignoreNotFound makes a row that is not there no error.
func ignoreNotFound(err error) error {
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	return err
}
