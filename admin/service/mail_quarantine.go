package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	listHeld    = "quarantine-held"
	listRefused = "quarantine-refused"
)

// Quarantine implements [admin.API].
func (l *Local) Quarantine(ctx context.Context, f admin.QuarantineFilter) (page admin.Page[admin.Quarantined], err error) {
	switch f.Kind {
	case "", admin.QuarantineHeld, admin.QuarantineRefused:
	default:
		return page, fmt.Errorf("%w: kind must be %s or %s", errkind.ErrBadRequest, admin.QuarantineHeld, admin.QuarantineRefused)
	}
	// A refused push has no single target, so filtering by target selects only held items.
	lists := []string{listHeld, listRefused}
	switch {
	case f.Kind == admin.QuarantineRefused:
		lists = lists[1:]
	case f.Kind == admin.QuarantineHeld, !f.Target.IsZero():
		lists = lists[:1]
	}
	var refused []relay.Refusal
	if f.Kind != admin.QuarantineHeld && f.Target.IsZero() {
		if refused, err = l.o.Relay.Refusals(ctx); err != nil {
			return page, err
		}
		refused = slices.SortedFunc(slices.Values(refused), compareRefusals)
	}
	return l.readLists(ctx, f.Paging, lists, func(snap *snapshot, p *pager[admin.Quarantined], at cursor) error {
		senders, err := snap.resolveFilter(&f.Target, f.Sender)
		if err != nil {
			return err
		}
		match := itemFilter{admin.ItemFilter{Target: f.Target, Sender: f.Sender}, senders}
		if f.Kind != admin.QuarantineRefused && at.List != listRefused {
			if err := snap.listHeldItems(p, match, f.BySender, at, len(refused) > 0); err != nil || p.isFull() {
				return err
			}
			at = cursor{}
		}
		return listRefusals(p, match, at, refused)
	})
}

// listHeldItems lists the items in quarantine, most recently held first.
func (snap *snapshot) listHeldItems(p *pager[admin.Quarantined], f itemFilter, bySender bool, at cursor, more bool) error {
	listed := map[wire.PublicKey]int{} // the position of each sender in the page
	return p.fillPage(at, rowSource[store.HeldItem, admin.Quarantined]{
		read: func(after cursor, each func(store.HeldItem) bool) error {
			return snap.Quarantine(after.resumeAfter(store.HeldItem{Item: store.Item{Target: after.Key, Seq: after.N}, HeldAt: after.timestamp()}), each)
		},
		render: func(h store.HeldItem) (q admin.Quarantined, ok bool, err error) {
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
			q.Kind, q.Item = admin.QuarantineHeld, &it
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

func listRefusals(p *pager[admin.Quarantined], f itemFilter, at cursor, list []relay.Refusal) error {
	return p.fillPage(at, rowSource[relay.Refusal, admin.Quarantined]{
		read: func(after cursor, each func(relay.Refusal) bool) error {
			eachAfter(list, after.resumeAfter(relay.Refusal{ID: after.N, At: after.timestamp()}), compareRefusals, each)
			return nil
		},
		render: func(r relay.Refusal) (admin.Quarantined, bool, error) {
			return admin.Quarantined{Kind: admin.QuarantineRefused, Refusal: &r}, f.Sender.IsZero() || slices.Contains(f.senders, r.Sender), nil
		},
		cursorOf: func(r relay.Refusal) cursor { return cursor{List: listRefused, N: r.ID, At: r.At.UnixMilli()} },
	})
}

// Dismiss implements [admin.API].
func (l *Local) Dismiss(ctx context.Context, a admin.DismissAction) (r admin.DismissResult, err error) {
	if err := a.Validate(reasonOptional); err != nil {
		return r, err
	}
	n, err := l.o.Relay.Dismiss(ctx, a.IDs, a.ForRelay(a.DryRun))
	if err != nil {
		return r, translateError(err)
	}
	return admin.DismissResult{Dismissed: n, DryRun: a.DryRun}, nil
}
