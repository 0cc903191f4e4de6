package storetest

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (m *model) Queue(target wire.PublicKey) (store.Queue, error) {
	q := store.Queue{Target: target, Head: max(m.next[target]-1, 0), Acked: m.acked[target]}
	for _, it := range m.queueOf(target) {
		q.Items, q.Bytes = q.Items+1, q.Bytes+it.Size
		switch {
		case it.Held:
			q.Held.Items, q.Held.Bytes = q.Held.Items+1, q.Held.Bytes+it.Size
		case q.Oldest.IsZero():
			q.Oldest = it.AcceptedAt
		}
	}
	return q, nil
}

// matchesFilter reports whether value equals filter. An empty filter matches every value.
func matchesFilter(value, filter string) bool { return filter == "" || value == filter }

// isBeforeCursor reports whether id is less than cursor. Every ID is before the cursor 0.
func isBeforeCursor(id, cursor int64) bool { return cursor == 0 || id < cursor }

// listAfter sorts list and calls each for the elements that follow the cursor after.
func listAfter[T any](list []T, order func(a, b T) int, after *T, each func(T) bool) error {
	slices.SortFunc(list, order)
	for _, v := range list {
		follows := after == nil || order(v, *after) > 0
		if follows && !each(v) {
			break
		}
	}
	return nil
}

func compareKeys(a, b wire.PublicKey) int { return bytes.Compare(a[:], b[:]) }

func (m *model) Queues(by store.QueueOrder, after *store.Queue, each func(store.Queue) bool) error {
	var list []store.Queue
	for t := range m.next {
		q, _ := m.Queue(t)
		listed := true
		switch by {
		case store.ByBytes:
			listed = q.MiB() > 0
		case store.ByOldest:
			listed = !q.Oldest.IsZero()
		}
		if q.Items > 0 && listed {
			list = append(list, q)
		}
	}
	order := map[store.QueueOrder]func(a, b store.Queue) int{
		store.ByDepth:  func(a, b store.Queue) int { return cmp.Compare(b.Items, a.Items) },
		store.ByBytes:  func(a, b store.Queue) int { return cmp.Compare(b.MiB(), a.MiB()) },
		store.ByOldest: func(a, b store.Queue) int { return a.Oldest.Compare(b.Oldest) },
	}[by]
	if order == nil {
		return fmt.Errorf("there is no order %q", by)
	}
	return listAfter(list, func(a, b store.Queue) int { return cmp.Or(order(a, b), compareKeys(a.Target, b.Target)) }, after, each)
}

// sumShares sums the usage of the items that the function of selects, grouped by the key it
// returns.
func (m *model) sumShares(after wire.PublicKey, of func(*modelItem) (wire.PublicKey, bool), each func(wire.PublicKey, store.Usage) bool) error {
	sums := map[wire.PublicKey]store.Usage{}
	for _, it := range m.items {
		if k, ok := of(it); ok {
			sums[k] = store.Usage{Items: sums[k].Items + 1, Bytes: sums[k].Bytes + it.Size}
		}
	}
	return listAfter(slices.Collect(maps.Keys(sums)), compareKeys, &after, func(k wire.PublicKey) bool { return each(k, sums[k]) })
}

func (m *model) Shares(target, after wire.PublicKey, each func(wire.PublicKey, store.Usage) bool) error {
	return m.sumShares(after, func(it *modelItem) (wire.PublicKey, bool) { return it.Sender, it.Target == target }, each)
}

func (m *model) SharesOf(sender, after wire.PublicKey, each func(wire.PublicKey, store.Usage) bool) error {
	return m.sumShares(after, func(it *modelItem) (wire.PublicKey, bool) { return it.Target, it.Sender == sender }, each)
}

// findItem returns a queued or held item, without Wire.
func (m *model) findItem(target wire.PublicKey, seq int64, held bool) (h store.HeldItem, err error) {
	it, err := m.itemAt(target, seq, held)
	if err == nil {
		h = it.withHold()
		h.Wire = nil
	}
	return h, err
}

func (m *model) allItems(held bool) (list []store.HeldItem) {
	for _, it := range m.items {
		if it.Held == held {
			h, _ := m.findItem(it.Target, it.Seq, held)
			list = append(list, h)
		}
	}
	return list
}

func (m *model) Item(target wire.PublicKey, seq int64) (store.Item, error) {
	h, err := m.findItem(target, seq, false)
	return h.Item, err
}

func (m *model) HeldItem(target wire.PublicKey, seq int64) (store.HeldItem, error) {
	return m.findItem(target, seq, true)
}

func compareItemPositions(a, b store.HeldItem) int {
	return cmp.Or(compareKeys(a.Target, b.Target), cmp.Compare(a.Seq, b.Seq))
}

func (m *model) Items(after store.ItemMark, each func(store.Item) bool) error {
	mark := store.HeldItem{Item: store.Item{Target: after.Target, Seq: after.Seq}}
	return listAfter(m.allItems(false), compareItemPositions, &mark, func(h store.HeldItem) bool { return each(h.Item) })
}

func (m *model) Quarantine(after *store.HeldItem, each func(store.HeldItem) bool) error {
	return listAfter(m.allItems(true), func(a, b store.HeldItem) int { return cmp.Or(b.HeldAt.Compare(a.HeldAt), compareItemPositions(a, b)) }, after, each)
}

func (m *model) Enrolments(after *store.Enrolment, each func(store.Enrolment) bool) error {
	return listAfter(slices.Collect(maps.Values(m.enrol)), func(a, b store.Enrolment) int {
		return cmp.Or(strings.Compare(strings.ToLower(a.Name), strings.ToLower(b.Name)), compareKeys(a.Key, b.Key))
	}, after, each)
}

func (m *model) ByFingerprint(fp string, limit int) ([]store.Enrolment, error) {
	list := filterRows(maps.Values(m.enrol), func(e store.Enrolment) bool { return e.Key.Fingerprint() == fp })
	return list[:min(limit, len(list))], nil
}

func (m *model) Seen(host wire.PublicKey) (time.Time, error) { return m.seen[host], nil }

func (m *model) SetSeen(host wire.PublicKey, at time.Time) error {
	if at.After(m.seen[host]) {
		m.seen[host] = at
	}
	return nil
}

func (m *model) Denials(hostFP string, before int64, each func(store.Denial) bool) error {
	for _, d := range slices.Backward(m.denials) {
		if isBeforeCursor(d.ID, before) && matchesFilter(d.HostFP, hostFP) && !each(d) {
			break
		}
	}
	return nil
}

func (m *model) AddDenial(d store.Denial) error {
	m.lastDenial++
	d.ID = m.lastDenial
	m.denials = append(m.denials, d)
	return nil
}

func (m *model) RemoveDenial(id int64) error {
	return removeRow(&m.denials, func(d store.Denial) bool { return d.ID == id })
}

func (m *model) SenderLists(after wire.PublicKey, each func(store.SenderList) bool) error {
	return listAfter(slices.Collect(maps.Values(m.lists)), func(a, b store.SenderList) int { return compareKeys(a.Target, b.Target) },
		&store.SenderList{Target: after}, func(l store.SenderList) bool {
			l.Record, l.Sig = nil, ""
			return each(l)
		})
}

func (m *model) Release(target wire.PublicKey, seq int64) (int64, error) {
	it, err := m.itemAt(target, seq, true)
	if err != nil {
		return 0, err
	}
	it.Held, it.Seq = false, m.takeSeq(target)
	it.heldAt, it.actor, it.reason = time.Time{}, "", ""
	for k, d := range m.dedups {
		if d.item == it {
			d.Seq = it.Seq
			m.dedups[k] = d
		}
	}
	return it.Seq, nil
}
