package admin

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Names of lists, in cursors.
const (
	listQueues   = "queues-" // and the order
	listQueuesOf = "queues-of-a-sender"
	listShares   = "shares"
)

// share is what a queue holds of a sender, as the store lists it.
type share struct {
	key wire.PublicKey // of the other one
	store.Usage
}

// shares lists with one of Shares and SharesOf.
func shares(list func(key, after wire.PublicKey, each func(wire.PublicKey, store.Usage) bool) error, key wire.PublicKey) func(cursor, func(share) bool) error {
	return func(after cursor, each func(share) bool) error {
		return list(key, after.Key, func(k wire.PublicKey, u store.Usage) bool { return each(share{k, u}) })
	}
}

// Queues implements [Service].
func (l *Local) Queues(ctx context.Context, f QueueFilter) (page Page[Queue], err error) {
	switch f.Sort {
	case "":
		f.Sort = store.ByDepth
	case store.ByDepth, store.ByBytes, store.ByOldest:
	default:
		return page, fmt.Errorf("%w: sort must be %s, %s or %s", ErrBadRequest, store.ByDepth, store.ByBytes, store.ByOldest)
	}
	list := listQueues + string(f.Sort)
	if !f.Sender.IsZero() {
		list = listQueuesOf
	}
	if err := checkText("text", f.Text); err != nil {
		return page, err
	}
	return readLists(ctx, l, f.Paging, []string{list}, func(v *look, p *pager[Queue], at cursor) error {
		switch {
		case !f.Target.IsZero():
			return v.oneQueue(p, f)
		case !f.Sender.IsZero():
			return v.queuesOf(p, f, at)
		}
		return v.queues(p, f, at)
	})
}

// queues lists all queues, in the order asked for.
func (v *look) queues(p *pager[Queue], f QueueFilter, at cursor) error {
	text := newNeedle(f.Text)
	return fill(p, at, rows[store.Queue, Queue]{
		read: func(after cursor, each func(store.Queue) bool) error { // the store uses only the field that it sorts by
			return v.Queues(f.Sort, resumeAfter(after, store.Queue{Target: after.Key, Usage: store.Usage{Items: after.N, Bytes: after.N}, Oldest: after.time()}), each)
		},
		show: func(q store.Queue) (Queue, bool, error) { return v.queue(q, text) },
		mark: func(q store.Queue) cursor {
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

// queuesOf lists the queues that hold items of a sender, in the order of their keys.
func (v *look) queuesOf(p *pager[Queue], f QueueFilter, at cursor) error {
	text := newNeedle(f.Text)
	return fill(p, at, rows[share, Queue]{
		read: shares(v.SharesOf, f.Sender),
		show: func(s share) (q Queue, ok bool, err error) {
			row, err := v.Queue(s.key)
			if err != nil {
				return q, false, err
			}
			return v.queue(row, text)
		},
		mark: func(s share) cursor { return cursor{List: listQueuesOf, Key: s.key} },
	})
}

// oneQueue is the page of one target: its queue, also when that is empty, if it
// has ever held anything or its host is enrolled.
func (v *look) oneQueue(p *pager[Queue], f QueueFilter) error {
	if f.After != "" { // there is nothing after it
		return nil
	}
	p.page.Looked++
	if !f.Sender.IsZero() {
		if u, err := v.ShareUsage(f.Target, f.Sender); err != nil || u.Items == 0 {
			return err
		}
	}
	row, err := v.Queue(f.Target)
	if err != nil {
		return err
	}
	e, err := v.enrolment(f.Target)
	if err != nil || e == nil && row.Head == 0 {
		return err
	}
	row.Target = f.Target
	q, ok, err := v.queue(row, newNeedle(f.Text))
	if ok {
		p.page.Items = append(p.page.Items, q)
	}
	return err
}

// queue shows a queue, if its target goes by the text.
func (v *look) queue(q store.Queue, text needle) (shown Queue, ok bool, err error) {
	e, err := v.enrolment(q.Target)
	if err != nil {
		return shown, false, err
	}
	shown = Queue{
		Target: hostOf(q.Target, e), Items: q.Items, Bytes: q.Bytes, HeldItems: q.Held.Items, HeldBytes: q.Held.Bytes,
		Oldest: q.Oldest, Head: q.Head, Acked: q.Acked,
	}
	if e != nil {
		shown.Live, shown.Account = e.Live(), e.Account
	}
	if !text.in(shown.Target.Fingerprint, shown.Target.Name, shown.Account) {
		return shown, false, nil
	}
	u, err := v.relay.QuotaUsage(v.Reader, relay.QuotaSubject{Host: q.Target})
	shown.Limit, shown.Percent = u.Limit, u.Percent
	return shown, err == nil, err
}

// Shares implements [Service].
func (l *Local) Shares(ctx context.Context, f ShareFilter) (page Page[Share], err error) {
	if err := checkKey("target", f.Target); err != nil {
		return page, err
	}
	return readList(ctx, l, f.Paging, listShares, func(v *look) rows[share, Share] {
		return rows[share, Share]{
			read: shares(v.Shares, f.Target),
			show: func(s share) (Share, bool, error) {
				h, err := v.host(s.key)
				return Share{Sender: h, Items: s.Items, Bytes: s.Bytes}, true, err
			},
			mark: func(s share) cursor { return cursor{List: listShares, Key: s.key} },
		}
	})
}
