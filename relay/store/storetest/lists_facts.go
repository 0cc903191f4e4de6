package storetest

import (
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// readAllPages passes every row of a listing to give, in pages of size rows. A size of 0
// reads a single page. after is the cursor of the first page.
func readAllPages[T any](size int, after *T, list func(after *T, each func(T) bool) error, give func(T)) error {
	for {
		n := 0
		if err := list(after, func(v T) bool {
			give(v)
			after = &v
			n++
			return n != size
		}); err != nil || n != size || size == 0 {
			return err
		}
	}
}

// writeLists writes the store-wide listings.
func (f *factWriter) writeLists(page int) {
	fail := func(err error) { f.writeLine(err, "end of a list") }
	for _, by := range []store.QueueOrder{store.ByDepth, store.ByBytes, store.ByOldest} {
		list := func(after *store.Queue, each func(store.Queue) bool) error { return f.r.Queues(by, after, each) }
		fail(readAllPages(page, nil, list, func(q store.Queue) {
			f.writeLine(nil, "by %s: %s", by, f.formatQueue(q))
		}))
	}
	fail(readAllPages(page, &store.Item{}, func(after *store.Item, each func(store.Item) bool) error {
		return f.r.Items(store.ItemMark{Target: after.Target, Seq: after.Seq}, each)
	}, func(it store.Item) {
		f.writeItem(f.keyLabel(it.Target), "listed", it)
	}))
	fail(readAllPages(page, nil, f.r.Quarantine, func(h store.HeldItem) {
		f.writeItem(f.keyLabel(h.Target), "in quarantine", h.Item)
		f.writeLine(nil, "held %v since %s by %q for %q", h.Held, formatTime(h.HeldAt), h.Actor, h.Reason)
	}))
	fail(readAllPages(page, nil, f.r.Enrolments, func(e store.Enrolment) {
		f.writeLine(nil, "host %q %s account %q revoked %s", e.Name, f.keyLabel(e.Key), e.Account, formatTime(e.RevokedAt))
	}))
	f.writeDenials("", page)
	denials, err := f.r.DenialCount()
	f.writeLine(err, "%d denials", denials)
	fail(readAllPages(page, &store.SenderList{}, func(after *store.SenderList, each func(store.SenderList) bool) error {
		return f.r.SenderLists(after.Target, each)
	}, func(l store.SenderList) {
		f.writeLine(nil, "list of %s: %v iat %s record %q sig %q", f.keyLabel(l.Target), f.keyLabels(l.Senders, true), formatTime(l.IAT), l.Record, l.Sig)
	}))
}

// writeDenials writes the denials of a fingerprint. IDs differ between backends, so it
// records only whether they are in order.
func (f *factWriter) writeDenials(fp string, page int) {
	last := int64(0)
	f.writeLine(readAllPages(page, &store.Denial{}, func(after *store.Denial, each func(store.Denial) bool) error {
		return f.r.Denials(fp, after.ID, each)
	}, func(d store.Denial) {
		f.writeLine(nil, "denial %q: %q %q for %q by %q at %s until %s, in order %v", fp, d.HostFP, d.ClientID, d.Reason, d.Source,
			formatTime(d.AddedAt), formatTime(d.Until), last == 0 || d.ID < last)
		last = d.ID
	}), "end of the denials %q", fp)
}

func (f *factWriter) formatQueue(q store.Queue) string {
	return fmt.Sprintf("%s holds %+v, of it held %+v, oldest %s, head %d, acked %d", f.keyLabel(q.Target), q.Usage, q.Held, formatTime(q.Oldest), q.Head, q.Acked)
}

// writeAdminViews writes a host's queue summary, shares, last-seen time and fingerprint lookup.
func (f *factWriter) writeAdminViews(l string, k wire.PublicKey, sc Scope) {
	q, err := f.r.Queue(k)
	f.writeLine(err, "queue of %s", f.formatQueue(q))
	f.writeShares(l+" holds from", k, sc, f.r.Shares)
	f.writeShares(l+" has in the queue of", k, sc, f.r.SharesOf)
	seen, err := f.r.Seen(k)
	f.writeLine(err, "%s seen %s", l, formatTime(seen))
	list, err := f.r.ByFingerprint(k.Fingerprint(), 10)
	f.writeLine(err, "%s by its fingerprint: %d", l, len(list))
	for _, e := range list {
		f.writeLine(nil, "%s by its fingerprint: %s %q", l, f.keyLabel(e.Key), e.Name)
	}
}

type shareLister func(of, after wire.PublicKey, each func(wire.PublicKey, store.Usage) bool) error

// writeShares writes shares in key order if the scope is global, and otherwise in label order.
func (f *factWriter) writeShares(what string, k wire.PublicKey, sc Scope, list shareLister) {
	type share struct {
		key wire.PublicKey
		store.Usage
	}
	var all []string
	err := readAllPages(sc.Page, &share{}, func(after *share, each func(share) bool) error {
		return list(k, after.key, func(k wire.PublicKey, u store.Usage) bool { return each(share{k, u}) })
	}, func(s share) { all = append(all, fmt.Sprintf("%s %+v", f.keyLabel(s.key), s.Usage)) })
	if !sc.Global {
		slices.Sort(all)
	}
	f.writeLine(err, "%s %q", what, all)
}
