package storetest

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var searchTests = []subtest{
	{"a text search folds case and has no wildcards", testTextSearch},
	{"a search of hosts applies each field", testEnrolmentSearch},
	{"a search of items follows rotations and omits held ones", testItemSearch},
	{"a search of copies lists what a filter of all would", testCopySearch},
}

// searchHosts returns the keys that match q, one at a time. FewEnrolments must agree.
func (h *Harness) searchHosts(q store.EnrolmentQuery) (keys []wire.PublicKey) {
	h.Helper()
	for after := (*store.Enrolment)(nil); ; {
		next := h.collect(func(r store.Reader, each func(store.Enrolment) bool) error {
			return r.SearchEnrolments(q, after, func(e store.Enrolment) bool { each(e); return false })
		})
		if len(next) == 0 {
			break
		}
		keys, after = append(keys, next[0].Key), &next[0]
	}
	h.Read(func(r store.Reader) error {
		few, complete, err := r.FewEnrolments(q, len(keys))
		want(h, "few enrolments", []bool{complete, len(few) == len(keys)}, []bool{true, true})
		for _, e := range few {
			want(h, "among those of the search", slices.Contains(keys, e.Key), true)
		}
		if err != nil || len(keys) == 0 {
			return err
		}
		_, complete, err = r.FewEnrolments(q, len(keys)-1)
		want(h, "complete with too low a limit", complete, false)
		return err
	})
	return keys
}

var lastKey = wire.PublicKey(slices.Repeat([]byte{0xff}, 32))

func keysNamed(names string) []wire.PublicKey { return column(strings.Fields(names), Key) }

func testTextSearch(h *Harness) {
	hosts := []store.Enrolment{
		{Name: "a", Org: "100% Wool"}, {Name: "b_c"}, {Name: "bxc", Account: `ACME\x`}, {Name: "d", Org: "nul\x00After"},
		{Name: "e", Org: "MÜNCHEN"}, {Name: "f", ClientID: "\u212aELV\u0130N"}, {Name: "g", Org: "\xffBad"}, {Name: "Kelvin", Org: "it's"},
	}
	h.Write(func(tx store.Tx) (err error) {
		for _, e := range hosts {
			e.Key, e.EnrolledAt = Key(e.Name), epoch0
			err = errors.Join(err, tx.PutEnrolment(e))
		}
		return err
	})
	for text, names := range map[string]string{
		"%": "a", "0% w": "a", "_": "b_c", "b_c": "b_c", `e\x`: "bxc", "after": "d", "l\x00aft": "d", "münchen": "e",
		"kelvin": "f Kelvin", "\ufffdbad": "g", "'": "Kelvin", "nobody": "", "ü": "a b_c bxc d e f g Kelvin",
	} {
		want(h, fmt.Sprintf("hosts with %q", text), h.searchHosts(store.EnrolmentQuery{Text: text}), keysNamed(names))
	}
	digits := strings.ReplaceAll(Key("e").Fingerprint(), "-", "")[2:11]
	want(h, "hosts with digits", h.searchHosts(store.EnrolmentQuery{Text: digits, Digits: digits}), keysNamed("e"))
}

func (h *Harness) rotateKey(from, to string) {
	h.Helper()
	h.apply(func(tx store.Tx) (int64, error) {
		return tx.Rotate(store.Rotation{Old: Key(from), New: Key(to), Name: from, Record: []byte("{}"), At: epoch0})
	})
}

func (h *Harness) enrolNamed(names ...string) {
	h.Helper()
	h.Write(func(tx store.Tx) (err error) {
		for _, name := range names {
			err = errors.Join(err, tx.PutEnrolment(store.Enrolment{Key: Key(name), Name: name, Account: "of " + name, EnrolledAt: epoch0}))
		}
		return err
	})
}

func testEnrolmentSearch(h *Harness) {
	h.enrolNamed("a", "B", "c", "d")
	h.rotateKey("B", "new")
	later := epoch0.Add(time.Hour)
	h.Write(func(tx store.Tx) error {
		_, err := tx.Revoke(Key("c"), epoch0)
		return errors.Join(err, tx.SetSeen(Key("a"), later))
	})
	for _, c := range []struct {
		q    store.EnrolmentQuery
		keys string
	}{
		{store.EnrolmentQuery{Live: true}, "a new d"},
		{store.EnrolmentQuery{Revoked: true}, "B c"},
		{store.EnrolmentQuery{CurrentKeys: true}, "a new c d"},
		{store.EnrolmentQuery{CurrentKeys: true, Revoked: true}, "c"},
		{store.EnrolmentQuery{Account: "of B", Revoked: true}, "B"},
		{store.EnrolmentQuery{Live: true, NotSeenSince: epoch0}, ""},
		{store.EnrolmentQuery{Live: true, NotSeenSince: later}, "new d"},
		{store.EnrolmentQuery{Live: true, NotSeenSince: later.Add(time.Nanosecond)}, "a new d"},
	} {
		want(h, fmt.Sprintf("hosts of %+v", c.q), h.searchHosts(c.q), keysNamed(c.keys))
	}
}

// searchItems returns the items that match q, in windows of two.
func (h *Harness) searchItems(q store.ItemQuery) []store.Item {
	h.Helper()
	return h.collect(func(r store.Reader, each func(store.Item) bool) error {
		for after := (store.ItemMark{}); after.Target != lastKey; {
			through, err := r.ItemWindow(after, 2)
			if errors.Is(err, store.ErrNotFound) {
				through = store.ItemMark{Target: lastKey, Seq: math.MaxInt64}
			} else if err != nil {
				return err
			}
			if err := r.SearchItems(q, after, through, each); err != nil {
				return err
			}
			after = through
		}
		return nil
	})
}

func testItemSearch(h *Harness) {
	h.enrolNamed("old", "merged", "other", "sender")
	h.queueItems(Key("merged"), Key("sender"), "twin")
	h.queueItems(Key("other"), Key("sender"), "held", "twin", "x%", "xy", "nul\x00")
	h.Write(func(tx store.Tx) error {
		receipt := Mail(Key("old"), Key("sender"), "receipt:1", 7)
		receipt.Kind, receipt.AcceptedAt = store.KindReceipt, epoch0.Add(-time.Hour)
		_, errTwin := tx.Insert(Mail(Key("old"), Key("sender"), "twin", 77))
		_, errReceipt := tx.Insert(receipt)
		return errors.Join(errTwin, errReceipt, tx.Hold(Key("other"), 1, epoch0, "ann", "why"))
	})
	// The second twin loses its dedup row, and the next rotation leaves that of the first behind.
	h.rotateKey("old", "merged")
	h.apply(func(tx store.Tx) (int64, error) { return tx.AckThrough(Key("merged"), 1) })
	h.rotateKey("merged", "last")
	h.rotateKey("sender", "new sender")
	all := h.collect(func(r store.Reader, each func(store.Item) bool) error { return r.Items(store.ItemMark{}, each) })
	for q, count := range map[store.ItemQuery]int{
		{}: 6, {ID: "twin"}: 2, {ID: "held"}: 0, {ID: "x%"}: 1, {ID: "nul\x00"}: 1, {ID: "nul"}: 0, {ID: "twin", Kind: store.KindReceipt}: 0,
		{Kind: store.KindReceipt}: 1, {AcceptedBefore: epoch0}: 1, {AcceptedBefore: epoch0.Add(time.Nanosecond)}: 6,
	} {
		matching := slices.DeleteFunc(slices.Clone(all), func(it store.Item) bool {
			otherID, otherKind := q.ID != "" && it.ID != q.ID, q.Kind != "" && it.Kind != q.Kind
			tooNew := !q.AcceptedBefore.IsZero() && !it.AcceptedAt.Before(q.AcceptedBefore)
			return otherID || otherKind || tooNew
		})
		want(h, fmt.Sprintf("items of %+v", q), h.searchItems(q), matching)
		want(h, fmt.Sprintf("number of %+v", q), len(matching), count)
	}
}

// searchCopies returns the copies that match q, in windows of n.
func (h *Harness) searchCopies(q store.CopyQuery, n int) (copies []store.Copy, windows int) {
	h.Helper()
	copies = h.collect(func(r store.Reader, each func(store.Copy) bool) (err error) {
		for before := epoch0.Add(time.Hour); !before.IsZero(); before = q.Since {
			if q.Since, err = r.CopyWindow(before, n); err != nil && !errors.Is(err, store.ErrNotFound) {
				return err
			}
			if err := r.CopiesBefore(store.CopyCursor{AcceptedAt: before}, q, func(c store.Copy, _ store.CopyCursor) bool { return each(c) }); err != nil {
				return err
			}
			windows++
		}
		return nil
	})
	return copies, windows
}

func testCopySearch(h *Harness) {
	const rows = 60
	keys := keysNamed("a b c d e")
	h.Write(func(tx store.Tx) (err error) {
		for i := 0; i < rows && err == nil; i++ {
			at := epoch0.Add(time.Duration(i/2) * time.Millisecond)
			ids := []string{wire.NewID(at), "receipt:" + wire.NewID(at), fmt.Sprint(i), fmt.Sprint("receipt:", i)} // SQLite lists the long ones by prefix
			it := Mail(keys[i%5], keys[i%3], ids[i%len(ids)], 7)
			it.AcceptedAt = at
			_, err = tx.Insert(it)
		}
		return err
	})
	all, _ := h.searchCopies(store.CopyQuery{}, 2*rows)
	want(h, "copies", len(all), rows)
	for _, q := range []store.CopyQuery{
		{}, {SkipReceipts: true}, {Senders: keys[:1]}, {Targets: keys[3:]}, {Senders: keys[1:], Targets: keys[:2], SkipReceipts: true}, {Senders: keys[4:]},
	} {
		excludes := func(list []wire.PublicKey, key wire.PublicKey) bool {
			return list != nil && !slices.Contains(list, key)
		}
		matching := slices.DeleteFunc(slices.Clone(all), func(c store.Copy) bool {
			skipped := q.SkipReceipts && strings.HasPrefix(c.ItemID, "receipt:")
			return skipped || excludes(q.Senders, c.Sender) || excludes(q.Targets, c.Target)
		})
		got, windows := h.searchCopies(q, 5)
		want(h, fmt.Sprintf("copies of %+v", q), got, matching)
		want(h, "a window has at most ten copies", windows >= rows/10, true)
	}
}
