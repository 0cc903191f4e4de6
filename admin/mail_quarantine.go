package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Quarantined is an entry of the quarantine: a held item or a refused push.
type Quarantined struct {
	Kind    string         `json:"kind"` // QuarantineHeld or QuarantineRefused
	Item    *Item          `json:"item,omitempty"`
	Refusal *relay.Refusal `json:"refusal,omitempty"`
	// Count is the number of held items that Item represents. Only QuarantineFilter.BySender sets it.
	Count int64 `json:"count,omitempty"`
}

// Values of Quarantined.Kind.
const (
	QuarantineHeld    = "held"
	QuarantineRefused = "refused"
)

// QuarantineFilter selects entries of the quarantine. Held items come first, then
// refused pushes, each newest first.
type QuarantineFilter struct {
	Paging
	Kind   string         `json:"kind,omitempty"` // "" means all
	Target wire.PublicKey `json:"target,omitzero"`
	Sender wire.PublicKey `json:"sender,omitzero"`
	// BySender lists only the newest held item of each sender's key, with a count. It applies to
	// each page on its own, so add up the counts of all pages.
	BySender bool `json:"by_sender,omitempty"`
}

const (
	listHeld    = "quarantine-held"
	listRefused = "quarantine-refused"
)

// Quarantine implements [API].
func (l *Local) Quarantine(ctx context.Context, f QuarantineFilter) (page Page[Quarantined], err error) {
	switch f.Kind {
	case "", QuarantineHeld, QuarantineRefused:
	default:
		return page, fmt.Errorf("%w: kind must be %s or %s", ErrBadRequest, QuarantineHeld, QuarantineRefused)
	}
	// A refused push has no single target, so filtering by target selects only held items.
	lists := []string{listHeld, listRefused}
	switch {
	case f.Kind == QuarantineRefused:
		lists = lists[1:]
	case f.Kind == QuarantineHeld, !f.Target.IsZero():
		lists = lists[:1]
	}
	var refused []relay.Refusal
	if f.Kind != QuarantineHeld && f.Target.IsZero() {
		if refused, err = l.o.Relay.Refusals(ctx); err != nil {
			return page, err
		}
		refused = slices.SortedFunc(slices.Values(refused), compareRefusals)
	}
	return readLists(ctx, l, f.Paging, lists, func(snap *snapshot, p *pager[Quarantined], at cursor) error {
		senders, err := snap.resolveFilter(&f.Target, f.Sender)
		if err != nil {
			return err
		}
		match := itemFilter{ItemFilter{Target: f.Target, Sender: f.Sender}, senders}
		if f.Kind != QuarantineRefused && at.List != listRefused {
			if err := snap.listHeldItems(p, match, f.BySender, at, len(refused) > 0); err != nil || p.isFull() {
				return err
			}
			at = cursor{}
		}
		return listRefusals(p, match, at, refused)
	})
}

// listHeldItems lists the items in quarantine, most recently held first.
func (snap *snapshot) listHeldItems(p *pager[Quarantined], f itemFilter, bySender bool, at cursor, more bool) error {
	listed := map[wire.PublicKey]int{} // the position of each sender in the page
	return fillPage(p, at, rowSource[store.HeldItem, Quarantined]{
		read: func(after cursor, each func(store.HeldItem) bool) error {
			return snap.Quarantine(resumeAfter(after, store.HeldItem{Item: store.Item{Target: after.Key, Seq: after.N}, HeldAt: after.timestamp()}), each)
		},
		render: func(h store.HeldItem) (q Quarantined, ok bool, err error) {
			if !f.matchesItem(h.Item) {
				return q, false, nil
			}
			if i, ok := listed[h.Sender]; ok {
				p.page.Items[i].Count++
				return q, false, nil
			}
			if bySender {
				listed[h.Sender], q.Count = len(p.page.Items), 1
			}
			it, err := snap.heldItemView(h)
			q.Kind, q.Item = QuarantineHeld, &it
			return q, true, err
		},
		cursorOf: func(h store.HeldItem) cursor {
			return cursor{List: listHeld, Key: h.Target, N: h.Seq, At: h.HeldAt.UnixMilli()}
		},
		more: more,
	})
}

// compareRefusals orders refusals: newest first.
func compareRefusals(a, b relay.Refusal) int {
	return cmp.Or(cmp.Compare(b.At.UnixMilli(), a.At.UnixMilli()), cmp.Compare(b.ID, a.ID))
}

func listRefusals(p *pager[Quarantined], f itemFilter, at cursor, list []relay.Refusal) error {
	return fillPage(p, at, rowSource[relay.Refusal, Quarantined]{
		read: func(after cursor, each func(relay.Refusal) bool) error {
			eachAfter(list, resumeAfter(after, relay.Refusal{ID: after.N, At: after.timestamp()}), compareRefusals, each)
			return nil
		},
		render: func(r relay.Refusal) (Quarantined, bool, error) {
			return Quarantined{Kind: QuarantineRefused, Refusal: &r}, f.Sender.IsZero() || slices.Contains(f.senders, r.Sender), nil
		},
		cursorOf: func(r relay.Refusal) cursor { return cursor{List: listRefused, N: r.ID, At: r.At.UnixMilli()} },
	})
}

// DismissAction removes refused pushes from the quarantine.
type DismissAction struct {
	Action
	IDs    []int64 `json:"ids"` // empty means all
	DryRun bool    `json:"dry_run,omitempty"`
}

// DismissResult counts the refused pushes that were removed.
type DismissResult struct {
	Dismissed int  `json:"dismissed"`
	DryRun    bool `json:"dry_run,omitempty"`
}

// Dismiss implements [API].
func (l *Local) Dismiss(ctx context.Context, a DismissAction) (r DismissResult, err error) {
	if err := a.validate(reasonOptional); err != nil {
		return r, err
	}
	n, err := l.o.Relay.Dismiss(ctx, a.IDs, a.toRelayAction(a.DryRun))
	if err != nil {
		return r, translateError(err)
	}
	return DismissResult{Dismissed: n, DryRun: a.DryRun}, nil
}
