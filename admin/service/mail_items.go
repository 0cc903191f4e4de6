package service

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const listItems = "items"

// Items implements [admin.API]. With a sender filter, it reads only the queues that have
// items from that sender.
func (l *Local) Items(ctx context.Context, f admin.ItemFilter) (page admin.Page[admin.Item], err error) {
	switch f.Kind {
	case "", store.KindEnvelope, store.KindReceipt, store.KindExpired:
	default:
		return page, fmt.Errorf("%w: kind must be %s, %s or %s", errkind.ErrBadRequest, store.KindEnvelope, store.KindReceipt, store.KindExpired)
	}
	if f.ID != "" && !wire.ValidItemID(f.ID) {
		return page, fmt.Errorf("%w: id must be a complete item ID of 1 to %d characters", errkind.ErrBadRequest, wire.MaxItemID)
	}
	return l.readLists(ctx, f.Paging, []string{listItems}, func(snap *snapshot, p *pager[admin.Item], at cursor) error {
		senders, err := snap.resolveFilter(&f.Target, f.Sender)
		if err != nil {
			return err
		}
		return snap.listItems(p, f, at, senders...)
	})
}

// itemFilter is an ItemFilter with all keys of its sender.
type itemFilter struct {
	admin.ItemFilter
	senders []wire.PublicKey
}

func (f itemFilter) matchesItem(it store.Item) bool {
	if slices.Contains(f.senders, it.Sender) {
		it.Sender = f.Sender
	}
	return matchesItem(f.ItemFilter, it)
}

// listItems adds the items that match filter to the page. senders are all keys of its
// sender, which default to filter.Sender alone.
func (snap *snapshot) listItems(p *pager[admin.Item], filter admin.ItemFilter, at cursor, senders ...wire.PublicKey) error {
	f := itemFilter{filter, senders}
	if len(senders) == 0 {
		f.senders = []wire.PublicKey{f.Sender}
	}
	after := store.ItemMark{Target: at.Key, Seq: at.N}
	if at.atStart() {
		after.Target = f.Target
	}
	switch {
	case !f.Target.IsZero() && after.Target != f.Target:
		return fmt.Errorf("%w: after is a cursor for another target's queue", errkind.ErrBadRequest)
	case !f.Sender.IsZero():
		return snap.listSenderItems(p, f, after)
	}
	q := store.ItemQuery{ID: f.ID, Kind: f.Kind, AcceptedBefore: f.OlderThan}
	if f.Target.IsZero() && q != (store.ItemQuery{}) {
		return snap.searchItems(p, f, q, after)
	}
	return snap.scanItems(p, f, after, false)
}

// searchItems adds the items of all queues that follow after and match q to the page.
func (snap *snapshot) searchItems(p *pager[admin.Item], f itemFilter, q store.ItemQuery, after store.ItemMark) error {
	through, err := snap.ItemWindow(after, int(p.maxExamined))
	end, err := windowEnd(itemCursor(through), err)
	if err != nil {
		return err
	}
	if end.atStart() {
		through = store.ItemMark{Target: maxKey, Seq: math.MaxInt64}
	}
	return p.fillWindow(itemCursor(after), end, snap.itemSource(f, func(after store.ItemMark, each func(store.Item) bool) error {
		return snap.SearchItems(q, after, through, each)
	}))
}

func itemCursor(m store.ItemMark) cursor { return cursor{List: listItems, Key: m.Target, N: m.Seq} }

// scanItems adds the items that follow after to the page. If f names a target, it stops at
// the end of that queue. more means that the caller has further items to list.
func (snap *snapshot) scanItems(p *pager[admin.Item], f itemFilter, after store.ItemMark, more bool) error {
	source := snap.itemSource(f, func(after store.ItemMark, each func(store.Item) bool) error {
		return snap.Items(after, func(it store.Item) bool {
			inQueue := f.Target.IsZero() || it.Target == f.Target
			return inQueue && each(it)
		})
	})
	source.more = more
	return p.fillPage(itemCursor(after), source)
}

// itemSource lists those items of read that match f.
func (snap *snapshot) itemSource(f itemFilter, read func(after store.ItemMark, each func(store.Item) bool) error) rowSource[store.Item, admin.Item] {
	return rowSource[store.Item, admin.Item]{
		read: func(after cursor, each func(store.Item) bool) error {
			return read(store.ItemMark{Target: after.Key, Seq: after.N}, each)
		},
		prefetch: func(batch []store.Item) {
			store.PrefetchEach(snap, batch, func(it store.Item) {
				if f.matchesItem(it) {
					_, _ = snap.findEnrolment(it.Target)
					_, _ = snap.findEnrolment(it.Sender)
				}
			})
		},
		render: func(it store.Item) (view admin.Item, ok bool, err error) {
			if !f.matchesItem(it) {
				return view, false, nil
			}
			view, err = snap.itemView(it)
			return view, true, err
		},
		cursorOf: func(it store.Item) cursor { return cursor{List: listItems, Key: it.Target, N: it.Seq} },
	}
}

func matchesItem(f admin.ItemFilter, it store.Item) bool {
	switch {
	case !f.Target.IsZero() && it.Target != f.Target,
		!f.Sender.IsZero() && it.Sender != f.Sender,
		f.Kind != "" && it.Kind != f.Kind,
		f.ID != "" && it.ID != f.ID,
		!f.OlderThan.IsZero() && !it.AcceptedAt.Before(f.OlderThan):
		return false
	}
	return true
}

// listSenderItems adds a sender's items to the page, visiting only the queues that hold some.
func (snap *snapshot) listSenderItems(p *pager[admin.Item], f itemFilter, after store.ItemMark) error {
	one := !f.Target.IsZero()
	if !after.Target.IsZero() { // resume the cursor's queue, or list the only one
		if err := snap.listSenderItemsInQueue(p, f, after, !one); err != nil || one || p.isFull() {
			return err
		}
	}
	for {
		queues, more, err := readBatch(rowBatch, func(each func(share) bool) error {
			return snap.senderQueues(f.senders)(cursor{Key: after.Target}, each)
		})
		if err != nil {
			return err
		}
		for i, s := range queues {
			after = store.ItemMark{Target: s.key}
			if err := snap.listSenderItemsInQueue(p, f, after, more || i+1 < len(queues)); err != nil || p.isFull() {
				return err
			}
		}
		if !more {
			return nil
		}
	}
}

// listSenderItemsInQueue adds the sender's items in one queue to the page, starting after
// the given mark. more means that later queues may also hold some.
func (snap *snapshot) listSenderItemsInQueue(p *pager[admin.Item], f itemFilter, after store.ItemMark, more bool) error {
	f.Target = after.Target
	found, err := snap.hasItemsFrom(f.Target, f.senders)
	if err != nil {
		return err
	}
	p.page.Looked++
	if p.isFull() {
		p.page.Next = itemCursor(after).String()
		return p.ctx.Err()
	}
	if !found {
		return p.ctx.Err()
	}
	if f.ID != "" && len(f.senders) == 1 {
		if sure, err := snap.findByDedup(p, f, after); sure || err != nil {
			if p.isFull() && more {
				p.page.Next = cursor{List: listItems, Key: after.Target, N: math.MaxInt64}.String()
			}
			return err
		}
	}
	return snap.scanItems(p, f, after, more)
}

// findByDedup looks up an item by ID in the deduplication table. sure is false if a key
// rotation merged queues, because the dedup row of one item may then have replaced that of
// another.
func (snap *snapshot) findByDedup(p *pager[admin.Item], f itemFilter, after store.ItemMark) (sure bool, err error) {
	if former, err := snap.RotatedFrom(f.Target, 1); err != nil || len(former) > 0 {
		return false, err
	}
	d, err := snap.Dedup(f.Sender, f.ID, f.Target)
	var it store.Item
	if err == nil {
		it, err = snap.Reader.Item(f.Target, d.Seq)
	}
	switch {
	case errors.Is(err, store.ErrNotFound):
		return true, nil
	case err != nil:
		return false, err
	case it.Seq <= after.Seq, !f.matchesItem(it):
		return true, nil
	}
	view, err := snap.itemView(it)
	if err == nil {
		p.page.Items = append(p.page.Items, view)
	}
	return true, err
}

func (snap *snapshot) itemView(it store.Item) (admin.Item, error) {
	target, err := snap.hostView(it.Target)
	if err != nil {
		return admin.Item{}, err
	}
	sender, err := snap.hostView(it.Sender)
	if err != nil {
		return admin.Item{}, err
	}
	return admin.Item{
		ItemRef: relay.ItemRef{Target: it.Target, Seq: it.Seq, ID: it.ID}, TargetHost: target, Kind: it.Kind, Sender: sender,
		SenderHost: it.SenderHost, Hash: hex.EncodeToString(it.Hash[:]), Bytes: it.Size, AcceptedAt: it.AcceptedAt, ExpiresAt: it.ExpiresAt,
	}, nil
}

func (snap *snapshot) heldItemView(h store.HeldItem) (admin.Item, error) {
	it, err := snap.itemView(h.Item)
	it.Held = &admin.Hold{At: h.HeldAt, Actor: h.Actor, Reason: h.Reason}
	return it, err
}

// Item implements [admin.API].
func (l *Local) Item(ctx context.Context, ref relay.ItemRef) (it admin.Item, err error) {
	if err := checkKey("target", ref.Target); err != nil {
		return it, err
	}
	if ref.Seq < 1 {
		return it, fmt.Errorf("%w: seq must be at least 1", errkind.ErrBadRequest)
	}
	err = l.view(ctx, func(snap *snapshot) error {
		it, err = snap.findItem(ref)
		return err
	})
	return it, err
}

func (snap *snapshot) findItem(ref relay.ItemRef) (admin.Item, error) {
	matchesID := func(id string) bool { return ref.ID == "" || id == ref.ID }
	q, err := snap.Reader.Item(ref.Target, ref.Seq)
	if err == nil && matchesID(q.ID) {
		return snap.itemView(q)
	}
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return admin.Item{}, err
	}
	h, err := snap.HeldItem(ref.Target, ref.Seq)
	if err == nil && matchesID(h.ID) {
		return snap.heldItemView(h)
	}
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return admin.Item{}, err
	}
	return admin.Item{}, fmt.Errorf("%w: no such item at position %d in the queue of %s: it was fetched or moved, or has expired", errkind.ErrNotFound, ref.Seq, ref.Target.Fingerprint())
}
