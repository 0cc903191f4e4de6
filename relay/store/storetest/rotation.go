package storetest

import (
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var rotationTests = []subtest{
	{"the name and the account go to the new key, the old one is revoked", func(h *Harness) {
		at := epoch0.Add(time.Hour)
		h.clock.Set(at)
		old := liveEnrolment(Key("old"), "Alpha", "acme")
		h.putEnrolment(old)
		h.Write(func(tx store.Tx) error {
			if err := tx.PutEncKey(Key("old"), "Alpha", store.EncKey{EncPub: "p", Sig: "s", At: epoch0}); err != nil {
				return err
			}
			return tx.PutEncAd(Key("old"), store.EncAd{Record: []byte("{}"), Sig: "s", At: epoch0})
		})
		want(h, "moved", h.rotateLabels("old", "new", "Alpha"), 0)
		was := h.readEnrolment(Key("old"))
		want(h, "old key revoked at", was.RevokedAt, at)
		e := h.readEnrolment(Key("new"))
		if !e.Live() || e.Name != "Alpha" || e.Account != "acme" || e.Org != "org-acme" || e.AuthorizedBy != "jwks" || e.OwnerFP != old.OwnerFP {
			h.Errorf("new key: got %+v; want what %+v was", e, old)
		}
		in := h.get(func(r store.Reader) (store.Enrolment, error) { return r.LiveInAccount("acme", "alpha") })
		want(h, "live in account", in.Key, Key("new"))
		for _, label := range []string{"old", "new"} {
			_, err := h.tryGet(func(r store.Reader) (store.EncKey, error) { return r.EncKey(Key(label)) })
			wantErr(h, "enc key of "+label, err, store.ErrNotFound)
		}
		want(h, "live", h.readTotals().Enrolments, 1)
	}},
	{"a new key that is enrolled already takes over name and account", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("old"), "alpha", "acme"))
		h.putEnrolment(liveEnrolment(Key("new"), "scratch", ""))
		h.queueItems(Key("old"), Key("s"), "1")
		h.queueItems(Key("new"), Key("s"), "2")
		h.rotateLabels("old", "new", "alpha")
		e := h.readEnrolment(Key("new"))
		want(h, "name", e.Name, "alpha")
		want(h, "account", e.Account, "acme")
		h.wantUsage("after", []usageCase{{"account acme", 2, 200}, {"queue new", 2, 200}, {"queue old", 0, 0}})
	}},
	{"a proven account of the new key is not lost to an unproven old one", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("old"), "alpha", ""))
		h.putEnrolment(liveEnrolment(Key("new"), "scratch", "acme"))
		h.queueItems(Key("old"), Key("s"), "1")
		h.rotateLabels("old", "new", "alpha")
		e := h.readEnrolment(Key("new"))
		want(h, "account", e.Account, "acme")
		want(h, "authorized by", e.AuthorizedBy, "jwks")
		h.wantUsage("after", []usageCase{{"account acme", 1, 100}})
	}},
	{"a queue moves to an empty one, in order", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("old"), "alpha", "acme"))
		h.queueItems(Key("old"), Key("s"), "1", "2", "3")
		h.ackThrough(Key("old"), 1)
		want(h, "moved", h.rotateLabels("old", "new", "alpha"), 2)
		want(h, "new queue", h.queuedIDs(Key("new")), []string{"2", "3"})
		want(h, "old queue", h.queuedIDs(Key("old")), []string(nil))
		want(h, "head", h.readHead("new"), 2)
		h.wantUsage("after", []usageCase{{"queue old", 0, 0}, {"share old s", 0, 0}, {"queue new", 2, 200}, {"share new s", 2, 200}, {"account acme", 2, 200}})
		for i, id := range []string{"2", "3"} {
			d := h.wantDedupSeq("dedup of "+id, Key("s"), id, Key("new"), int64(i+1))
			want(h, "hash of "+id, d.Hash, Mail(Key("old"), Key("s"), id, 100).Hash)
			_, err := h.readDedup(Key("s"), id, Key("old"))
			wantErr(h, "dedup under the old key", err, store.ErrNotFound)
		}
		d, err := h.readDedup(Key("s"), "1", Key("new"))
		if err != nil || d.Hash != Mail(Key("old"), Key("s"), "1", 100).Hash {
			h.Errorf("tombstone: got %+v, %v; want it under the new key", d, err)
		}
	}},
	{"a queue is appended after the new key's own, above its head", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("old"), "alpha", ""))
		h.floor.Store(1000)
		h.queueItems(Key("old"), Key("s"), "1", "2")
		h.floor.Store(5000)
		own := h.queueItems(Key("new"), Key("s"), "own-1", "own-2")
		h.ackThrough(Key("new"), own[0])
		h.floor.Store(10)
		want(h, "moved", h.rotateLabels("old", "new", "alpha"), 2)
		want(h, "queue", h.queuedIDs(Key("new")), []string{"own-2", "1", "2"})
		want(h, "head", h.readHead("new"), 5003)
		want(h, "acked", h.get(func(r store.Reader) (int64, error) { return r.Acked(Key("new")) }), own[0])
		h.floor.Store(9000)
		want(h, "next", h.queueItems(Key("new"), Key("s"), "3"), []int64{9000})
	}},
	{"an item moves whole", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("old"), "alpha", ""))
		it := Mail(Key("old"), Key("s"), "1", 3000)
		it.Kind, it.AcceptedAt, it.ExpiresAt = store.KindReceipt, epoch0.Add(time.Second), epoch0.Add(day)
		h.Write(func(tx store.Tx) error { _, err := tx.Insert(it); return err })
		h.floor.Store(77)
		h.rotateLabels("old", "new", "alpha")
		it.Target, it.Seq = Key("new"), 77
		var got []store.Item
		h.Read(func(r store.Reader) error {
			got = nil
			return r.Page(Key("new"), 0, 10, func(it store.Item) bool {
				it.Wire = slices.Clone(it.Wire)
				got = append(got, it)
				return true
			})
		})
		want(h, "item", got, []store.Item{it})
	}},
	{"an item that both keys hold with one hash is kept once", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("old"), "alpha", "acme"))
		h.putEnrolment(liveEnrolment(Key("new"), "scratch", ""))
		h.queueBytes(Key("old"), Key("s"), "both", "bytes")
		h.queueItems(Key("old"), Key("s"), "mine")
		h.queueItems(Key("new"), Key("s"), "theirs")
		h.queueBytes(Key("new"), Key("s"), "both", "bytes")
		h.queueBytes(Key("old"), Key("other"), "both", "bytes") // a different sender makes it a different item
		want(h, "moved", h.rotateLabels("old", "new", "alpha"), 2)
		want(h, "queue", h.queuedIDs(Key("new")), []string{"theirs", "both", "mine", "both"})
		h.wantDedupSeq("dedup", Key("s"), "both", Key("new"), 2)
		h.wantUsage("after", []usageCase{{"queue new", 4, 210}, {"queue old", 0, 0}, {"share old s", 0, 0}, {"account acme", 4, 210}, {"total", 4, 210}})
	}},
	{"an item that the new key has had already does not come again", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("old"), "alpha", ""))
		h.queueBytes(Key("old"), Key("s"), "both", "bytes")
		h.queueBytes(Key("new"), Key("s"), "both", "bytes")
		h.ackThrough(Key("new"), 1)
		want(h, "moved", h.rotateLabels("old", "new", "alpha"), 0)
		want(h, "queue", h.queuedIDs(Key("new")), []string(nil))
		h.wantDedupSeq("the new key's row", Key("s"), "both", Key("new"), 1)
	}},
	{"an item that both keys hold with two hashes stays twice, and the new key's dedup row stands", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("old"), "alpha", ""))
		h.queueBytes(Key("old"), Key("s"), "both", "old bytes")
		h.queueBytes(Key("new"), Key("s"), "both", "new bytes")
		want(h, "moved", h.rotateLabels("old", "new", "alpha"), 1)
		want(h, "queue", h.queuedIDs(Key("new")), []string{"both", "both"})
		h.wantDedupSeq("dedup", Key("s"), "both", Key("new"), 1)
		h.wantUsage("after", []usageCase{{"queue new", 2, 18}, {"share new s", 2, 18}})
		h.ackThrough(Key("new"), 2)
	}},
	{"a retry of a rotated sender is a duplicate", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("old"), "alpha", ""))
		h.queueItems(Key("t"), Key("old"), "1", "2")
		h.queueItems(Key("t"), Key("new"), "2") // the new key sent this one itself
		h.ackThrough(Key("t"), 1)
		h.rotateLabels("old", "new", "alpha")
		for id, seq := range map[string]int64{"1": 1, "2": 3} {
			h.wantDedupSeq("dedup of "+id, Key("new"), id, Key("t"), seq)
		}
		want(h, "queue", h.queuedIDs(Key("t")), []string{"2", "2"})
	}},
	{"what a sender sent before it rotated follows its target's rotation", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("s1"), "sender", ""))
		h.putEnrolment(liveEnrolment(Key("t1"), "target", ""))
		h.queueItems(Key("t1"), Key("s1"), "acked", "queued")
		h.queueBytes(Key("t1"), Key("s1"), "both", "bytes")
		h.ackThrough(Key("t1"), 1)
		h.rotateLabels("s1", "s2", "sender")
		h.floor.Store(500)
		h.queueBytes(Key("t2"), Key("s2"), "both", "bytes") // a retry that reached the target's new key
		want(h, "moved", h.rotateLabels("t1", "t2", "target"), 1)
		want(h, "queue", h.queuedIDs(Key("t2")), []string{"both", "queued"})
		h.wantDedupSeq("dedup", Key("s2"), "queued", Key("t2"), 501)
		want(h, "prunable", h.prunableIDs(epoch0.Add(100*day), 10), []string{"acked"})
	}},
	{"mail of a host to itself follows both ways", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("old"), "alpha", ""))
		h.queueItems(Key("old"), Key("old"), "1")
		want(h, "moved", h.rotateLabels("old", "new", "alpha"), 1)
		h.wantDedupSeq("under the new key both ways", Key("new"), "1", Key("new"), 1)
		h.ackThrough(Key("new"), 1)
	}},
	{"of two sender lists the newer stays", func(h *Harness) {
		for _, tt := range []struct {
			name     string
			old, own time.Duration // IAT in hours after epoch0; -1 for no list
			want     string
		}{
			{"only the old key's", 1, -1, "old"},
			{"only the new key's", -1, 1, "own"},
			{"the old key's is newer", 2, 1, "old"},
			{"the new key's is newer", 1, 2, "own"},
			{"of one age, the new key's", 1, 1, "own"},
			{"none", -1, -1, ""},
		} {
			from, to := Key("old "+tt.name), Key("new "+tt.name)
			h.putEnrolment(liveEnrolment(from, "alpha", ""))
			put := func(target wire.PublicKey, label string, iat time.Duration) {
				if iat < 0 {
					return
				}
				h.Write(func(tx store.Tx) error {
					return tx.PutSenderList(store.SenderList{Target: target, Senders: []wire.PublicKey{Key("friend of " + label)},
						IAT: epoch0.Add(iat * time.Hour), Record: []byte(label), Sig: "sig " + label})
				})
			}
			put(from, "old", tt.old)
			put(to, "own", tt.own)
			h.rotateKeys(from, to, "alpha")
			_, err := readSenderList(h, from)
			wantErr(h, tt.name+": list of the old key", err, store.ErrNotFound)
			l, err := readSenderList(h, to)
			if tt.want == "" {
				wantErr(h, tt.name, err, store.ErrNotFound)
				continue
			}
			if err != nil || string(l.Record) != tt.want || l.Sig != "sig "+tt.want || len(l.Senders) != 1 || l.Senders[0] != Key("friend of "+tt.want) {
				h.Errorf("%s: got %+v, %v; want the list %q", tt.name, l, err, tt.want)
			}
		}
	}},
	{"others' lists name the new key", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("old"), "alpha", ""))
		put := func(target string, senders ...string) {
			l := store.SenderList{Target: Key(target), Senders: column(senders, Key), IAT: epoch0, Record: []byte("{}"), Sig: "sig"}
			h.Write(func(tx store.Tx) error { return tx.PutSenderList(l) })
		}
		put("t1", "x", "old", "y")
		put("t2", "old", "new") // must end up listing the new key once
		put("t3", "x")
		put("old", "old", "x") // the host lists itself
		h.rotateLabels("old", "new", "alpha")
		for target, senders := range map[string][]string{"t1": {"new", "x", "y"}, "t2": {"new"}, "t3": {"x"}, "new": {"new", "x"}} {
			l, err := readSenderList(h, Key(target))
			var got []string
			for _, k := range l.Senders {
				for _, label := range []string{"old", "new", "x", "y"} {
					if k == Key(label) {
						got = append(got, label)
					}
				}
			}
			slices.Sort(got)
			want(h, "list of "+target, got, senders)
			wantErr(h, "list of "+target, err, nil)
			if string(l.Record) != "{}" || l.Sig != "sig" {
				h.Errorf("list of %s: got record %q, sig %q; want them as they were", target, l.Record, l.Sig)
			}
			want(h, target+" accepts", acceptsSender(h, Key(target), Key("old")), false)
		}
		h.rotateLabels("new", "newer", "alpha")
		want(h, "t1 accepts the newest", acceptsSender(h, Key("t1"), Key("newer")), true)
		want(h, "t1 accepts the one between", acceptsSender(h, Key("t1"), Key("new")), false)
	}},
	{"the keys before are listed, the nearest first, up to a limit, round a cycle", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("k0"), "alpha", ""))
		for i := range 4 {
			h.clock.Advance(time.Second)
			h.rotateLabels(fmt.Sprint("k", i), fmt.Sprint("k", i+1), "alpha")
		}
		from := func(label string, limit int) (got []string) {
			for _, k := range h.get(func(r store.Reader) ([]wire.PublicKey, error) { return r.RotatedFrom(Key(label), limit) }) {
				for i := range 6 {
					if l := fmt.Sprint("k", i); k == Key(l) {
						got = append(got, l)
					}
				}
			}
			return got
		}
		want(h, "all", from("k4", 10), []string{"k3", "k2", "k1", "k0"})
		want(h, "limit", from("k4", 2), []string{"k3", "k2"})
		want(h, "limit 0", from("k4", 0), []string(nil))
		want(h, "of one between", from("k2", 10), []string{"k1", "k0"})
		want(h, "of the first", from("k0", 10), []string(nil))
		h.putEnrolment(liveEnrolment(Key("k5"), "beta", "")) // a second chain of rotations that leads to k4
		h.rotateLabels("k5", "k4", "beta")
		got := from("k4", 10)
		slices.Sort(got[:2])
		want(h, "two lines", got, []string{"k3", "k5", "k2", "k1", "k0"})
		h.rotateLabels("k4", "k0", "alpha") // a cycle, which the relay never creates, must not loop
		want(h, "cycle", len(from("k0", 100)), 5)
		h.Reopen()
		want(h, "reopened", from("k3", 1), []string{"k2"})
	}},
	{"a rotation that fails leaves all as it was", func(h *Harness) {
		sc, before := writeAndDescribeAll(h)
		wantErr(h, "update", h.Update(h.Context(), func(tx store.Tx) error {
			if _, err := tx.Rotate(store.Rotation{Old: Key("a"), New: Key("c2"), Name: "alpha", Record: []byte("{}"), At: epoch0}); err != nil {
				return err
			}
			if _, err := insert(tx, Key("c2"), Key("d1"), "one2"); err != nil {
				return err
			}
			return errBoom
		}), errBoom)
		want(h, "difference after", FirstDifference(h.Facts(sc), before), "")
	}},
}

// queueBytes queues an item with the given content. Unlike Mail, it can give two targets
// the same bytes.
func (h *Harness) queueBytes(target, sender wire.PublicKey, id, text string) {
	h.Helper()
	h.Write(func(tx store.Tx) error { _, err := tx.Insert(mailOf(target, sender, id, text)); return err })
}

func readSenderList(h *Harness, target wire.PublicKey) (store.SenderList, error) {
	h.Helper()
	return h.tryGet(func(r store.Reader) (store.SenderList, error) { return r.SenderList(target) })
}

func acceptsSender(h *Harness, target, sender wire.PublicKey) (named bool) {
	h.Helper()
	h.Read(func(r store.Reader) (err error) { _, named, err = r.Accepts(target, sender); return err })
	return named
}
