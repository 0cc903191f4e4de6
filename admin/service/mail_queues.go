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

// Values of cursor.List.
const (
	listQueues       = "queues-" // followed by the sort order
	listSenderQueues = "queues-of-a-sender"
	listShares       = "shares"
)

// share is one sender's usage of one queue.
type share struct {
	key wire.PublicKey // the sender in a queue's shares, the target in a sender's
	store.Usage
}

// senderQueues returns a rowSource.read for the queues that have items from any of the
// senders, ordered by key. Each queue comes with the usage of only one of the senders.
func (snap *snapshot) senderQueues(senders []wire.PublicKey) func(cursor, func(share) bool) error {
	return func(after cursor, each func(share) bool) error {
		store.PrefetchEach(snap, senders, func(sender wire.PublicKey) { _ = snap.SharesOf(sender, after.Key, skipShare) })
		var merged []share
		for _, sender := range senders {
			// Callers read at most one batch, and one more row to see whether the list ends.
			list, _, err := readBatch(rowBatch+1, shareReader(snap.SharesOf, sender, after))
			if err != nil {
				return err
			}
			merged = append(merged, list...)
		}
		compare := func(a, b share) int { return slices.Compare(a.key[:], b.key[:]) }
		slices.SortFunc(merged, compare)
		eachAfter(slices.CompactFunc(merged, func(a, b share) bool { return a.key == b.key }), nil, compare, each)
		return nil
	}
}

// shareReader adapts store.Reader's Shares or SharesOf to readBatch.
func shareReader(list func(key, after wire.PublicKey, each func(wire.PublicKey, store.Usage) bool) error, key wire.PublicKey, after cursor) func(func(share) bool) error {
	return func(each func(share) bool) error {
		return list(key, after.Key, func(k wire.PublicKey, u store.Usage) bool { return each(share{k, u}) })
	}
}

// hasItemsFrom reports whether target's queue has an item from one of the senders.
func (snap *snapshot) hasItemsFrom(target wire.PublicKey, senders []wire.PublicKey) (bool, error) {
	store.PrefetchEach(snap, senders, func(sender wire.PublicKey) { _, _ = snap.ShareUsage(target, sender) })
	for _, sender := range senders {
		if u, err := snap.ShareUsage(target, sender); err != nil || u.Items > 0 {
			return err == nil, err
		}
	}
	return false, nil
}

// Queues implements [admin.API].
func (l *Local) Queues(ctx context.Context, f admin.QueueFilter) (page admin.Page[admin.Queue], err error) {
	switch f.Sort {
	case "":
		f.Sort = store.ByDepth
	case store.ByDepth, store.ByBytes, store.ByOldest:
	default:
		return page, fmt.Errorf("%w: sort must be %s, %s or %s", errkind.ErrBadRequest, store.ByDepth, store.ByBytes, store.ByOldest)
	}
	list := listQueues + string(f.Sort)
	if !f.Sender.IsZero() {
		list = listSenderQueues
	}
	if err := checkText("text", f.Text); err != nil {
		return page, err
	}
	return l.readLists(ctx, f.Paging, []string{list}, func(snap *snapshot, p *pager[admin.Queue], at cursor) error {
		senders, err := snap.resolveFilter(&f.Target, f.Sender)
		switch {
		case err != nil:
			return err
		case !f.Target.IsZero():
			return snap.listOneQueue(p, f, senders)
		case !f.Sender.IsZero():
			return snap.listSenderQueues(p, f, senders, at)
		}
		return snap.listQueues(p, f, at)
	})
}

func (snap *snapshot) listQueues(p *pager[admin.Queue], f admin.QueueFilter, at cursor) error {
	text := newSearchText(f.Text)
	return p.fillPage(at, rowSource[store.Queue, admin.Queue]{
		read: func(after cursor, each func(store.Queue) bool) error { // the store uses only the field that it sorts by
			return snap.Queues(f.Sort, after.resumeAfter(store.Queue{Target: after.Key, Usage: store.Usage{Items: after.N, Bytes: after.N}, Oldest: after.timestamp()}), each)
		},
		prefetch: func(batch []store.Queue) {
			store.PrefetchEach(snap, batch, func(q store.Queue) { _, _, _ = snap.matchQueue(q, text) })
		},
		render: func(q store.Queue) (admin.Queue, bool, error) { return snap.matchQueue(q, text) },
		cursorOf: func(q store.Queue) cursor {
			c := cursor{List: listQueues + string(f.Sort), Key: q.Target}
			switch f.Sort {
			case store.ByBytes:
				c.N = q.Bytes
			case store.ByOldest:
				c.At = q.Oldest.UnixMilli()
			default:
				c.N = q.Items
			}
			return c
		},
	})
}

// listSenderQueues lists the queues that hold items of a sender, in the order of their keys.
func (snap *snapshot) listSenderQueues(p *pager[admin.Queue], f admin.QueueFilter, senders []wire.PublicKey, at cursor) error {
	text := newSearchText(f.Text)
	return p.fillPage(at, rowSource[share, admin.Queue]{
		read: snap.senderQueues(senders),
		render: func(s share) (q admin.Queue, ok bool, err error) {
			row, err := snap.Queue(s.key)
			if err != nil {
				return q, false, err
			}
			return snap.matchQueue(row, text)
		},
		cursorOf: func(s share) cursor { return cursor{List: listSenderQueues, Key: s.key} },
	})
}

// listOneQueue lists the queue of f.Target. It includes an empty queue if the queue has
// ever held an item or its host is enrolled.
func (snap *snapshot) listOneQueue(p *pager[admin.Queue], f admin.QueueFilter, senders []wire.PublicKey) error {
	if f.After != "" { // there is no second page
		return nil
	}
	p.page.Looked++
	if !f.Sender.IsZero() {
		if found, err := snap.hasItemsFrom(f.Target, senders); !found {
			return err
		}
	}
	row, err := snap.Queue(f.Target)
	if err != nil {
		return err
	}
	e, err := snap.findEnrolment(f.Target)
	if err != nil {
		return err
	}
	if e == nil && row.Head == 0 {
		return nil
	}
	row.Target = f.Target
	q, ok, err := snap.matchQueue(row, newSearchText(f.Text))
	if ok {
		p.page.Items = append(p.page.Items, q)
	}
	return err
}

// matchQueue returns the details of q, and reports whether its target matches text.
func (snap *snapshot) matchQueue(q store.Queue, text searchText) (view admin.Queue, ok bool, err error) {
	e, err := snap.findEnrolment(q.Target)
	if err != nil {
		return view, false, err
	}
	view = admin.Queue{
		Target: newHost(q.Target, e), Items: q.Items, Bytes: q.Bytes, HeldItems: q.Held.Items, HeldBytes: q.Held.Bytes,
		Oldest: q.Oldest, Head: q.Head, Acked: q.Acked,
	}
	if e != nil {
		view.Live, view.Account = e.Live(), e.Account
	}
	if !text.matchesAny(view.Target.Fingerprint, view.Target.Name, view.Account) {
		return view, false, nil
	}
	// A prefetch makes these lookups in one round trip, although each fails at first.
	seen, errSeen := snap.relay.LastSeen(snap.Reader, q.Target)
	presence, errPresence := snap.presenceOf(e)
	u, errQuota := snap.relay.QuotaUsage(snap.Reader, relay.QuotaSubject{Host: q.Target})
	view.LastSeen, view.Presence, view.Limit, view.Percent = seen, presence, u.Limit, u.Percent
	err = cmp.Or(errSeen, errPresence, errQuota)
	return view, err == nil, err
}

// Shares implements [admin.API].
func (l *Local) Shares(ctx context.Context, f admin.ShareFilter) (page admin.Page[admin.Share], err error) {
	if err := checkKey("target", f.Target); err != nil {
		return page, err
	}
	return l.readList(ctx, f.Paging, listShares, func(snap *snapshot) rowSource[share, admin.Share] {
		return rowSource[share, admin.Share]{
			read: func(after cursor, each func(share) bool) error {
				target, err := snap.currentHost(f.Target)
				if err != nil {
					return err
				}
				return shareReader(snap.Shares, target.Key, after)(each)
			},
			render: func(s share) (admin.Share, bool, error) {
				h, err := snap.hostView(s.key)
				return admin.Share{Sender: h, Items: s.Items, Bytes: s.Bytes}, true, err
			},
			cursorOf: func(s share) cursor { return cursor{List: listShares, Key: s.key} },
		}
	})
}
