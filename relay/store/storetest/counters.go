package storetest

import (
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
)

var counterTests = []subtest{
	{"what is queued is charged to queue, share, account and totals", func(h *Harness) {
		a, a2, s := Key("a"), Key("a2"), Key("s")
		h.putEnrolment(liveEnrolment(a, "alpha", "acme"))
		h.putEnrolment(liveEnrolment(a2, "alpha-2", "acme"))
		put := func(target, sender string, id string, size int) {
			h.Write(func(tx store.Tx) error { _, err := tx.Insert(Mail(Key(target), Key(sender), id, size)); return err })
		}
		put("a", "s", "1", 10)
		put("a", "s2", "2", 200)
		put("a", "s", "3", 3000)
		put("a2", "s", "4", 40000)
		put("nobody", "s", "5", 500000)
		h.wantUsage("inserted", []usageCase{
			{"queue a", 3, 3210}, {"queue a2", 1, 40000}, {"queue nobody", 1, 500000},
			{"share a s", 2, 3010}, {"share a s2", 1, 200}, {"account acme", 4, 43210}, {"total", 5, 543210},
		})
		h.ackThrough(a, 1)
		h.wantUsage("acked", []usageCase{
			{"queue a", 2, 3200}, {"share a s", 1, 3000}, {"share a s2", 1, 200}, {"account acme", 3, 43200}, {"total", 4, 543200},
		})
		drop := Mail(a, s, "3", 3000)
		drop.Seq = 3
		h.Write(func(tx store.Tx) error { return tx.Drop(drop) })
		h.wantUsage("dropped", []usageCase{
			{"queue a", 1, 200}, {"share a s", 0, 0}, {"share a s2", 1, 200}, {"account acme", 2, 40200}, {"total", 3, 540200},
		})
		h.Reopen()
		h.wantUsage("reopened", []usageCase{
			{"queue a", 1, 200}, {"share a s", 0, 0}, {"share a s2", 1, 200}, {"account acme", 2, 40200}, {"total", 3, 540200},
		})
		h.Write(func(tx store.Tx) error { _, err := tx.Revoke(a, epoch0); return err })
		h.wantUsage("revoked", []usageCase{{"queue a", 1, 200}, {"account acme", 2, 40200}, {"total", 3, 540200}})
		h.ackThrough(a, 2)
		h.ackThrough(a2, 1)
		h.wantUsage("acked all", []usageCase{
			{"queue a", 0, 0}, {"queue a2", 0, 0}, {"share a s2", 0, 0}, {"share a2 s", 0, 0}, {"account acme", 0, 0}, {"total", 1, 500000},
		})
	}},
	{"a queue's charge follows its host's account", func(h *Harness) {
		a := Key("a")
		h.queueItems(a, Key("s"), "before") // the target has no account yet
		steps := []struct {
			name, account string
			want          []usageCase
		}{
			{"enrolled in an account", "acme", []usageCase{{"account acme", 2, 200}, {"account zeta", 0, 0}}},
			{"moved", "zeta", []usageCase{{"account acme", 0, 0}, {"account zeta", 2, 200}}},
			{"the same again", "zeta", []usageCase{{"account acme", 0, 0}, {"account zeta", 2, 200}}},
			{"out of any", "", []usageCase{{"account acme", 0, 0}, {"account zeta", 0, 0}}},
			{"back in", "acme", []usageCase{{"account acme", 2, 200}, {"account zeta", 0, 0}}},
		}
		h.queueItems(a, Key("s"), "too")
		for _, st := range steps {
			h.putEnrolment(liveEnrolment(a, "alpha", st.account))
			h.wantUsage(st.name, append(st.want, usageCase{"queue a", 2, 200}, usageCase{"total", 2, 200}))
			if err := h.Check(h.Context()); err != nil {
				h.Errorf("%s: check: %v", st.name, err)
			}
		}
		h.ackThrough(a, 2)
		h.wantUsage("acked", []usageCase{{"account acme", 0, 0}, {"account zeta", 0, 0}, {"total", 0, 0}})
	}},
	{"an insert, a move of account and an ack in one transaction agree", func(h *Harness) {
		a := Key("a")
		h.putEnrolment(liveEnrolment(a, "alpha", "acme"))
		h.Write(func(tx store.Tx) error {
			for _, f := range []func() error{
				func() error { _, err := insert(tx, a, Key("s"), "1"); return err },
				func() error { return tx.PutEnrolment(liveEnrolment(a, "alpha", "zeta")) },
				func() error { _, err := insert(tx, a, Key("s"), "2"); return err },
				func() error { _, err := tx.Totals(); return err },
				func() error { _, err := tx.AckThrough(a, 1); return err },
				func() error { return tx.PutEnrolment(liveEnrolment(a, "alpha", "eta")) },
			} {
				if err := f(); err != nil {
					return err
				}
			}
			return nil
		})
		h.wantUsage("after", []usageCase{{"account acme", 0, 0}, {"account zeta", 0, 0}, {"account eta", 1, 100}, {"queue a", 1, 100}})
	}},
	{"live enrolments are counted", func(h *Harness) {
		for i, l := range []string{"a", "b", "c"} {
			h.putEnrolment(liveEnrolment(Key(l), l, ""))
			want(h, "live", h.readTotals().Enrolments, int64(i+1))
		}
		h.Write(func(tx store.Tx) error { _, err := tx.Revoke(Key("a"), epoch0); return err })
		want(h, "one revoked", h.readTotals().Enrolments, 2)
		h.rotateLabels("b", "d", "b")
		want(h, "one rotated", h.readTotals().Enrolments, 2)
		h.rotateLabels("d", "c", "b")
		want(h, "two become one", h.readTotals().Enrolments, 1)
	}},
}

// usageCase is the expected usage of "queue HOST", "share HOST SENDER", "account NAME" or "total".
type usageCase struct {
	what         string
	items, bytes int64
}

func (h *Harness) wantUsage(when string, list []usageCase) {
	h.Helper()
	h.Read(func(r store.Reader) error {
		for _, c := range list {
			var u store.Usage
			var err error
			switch f := strings.Fields(c.what); f[0] {
			case "queue":
				u, err = r.QueueUsage(Key(f[1]))
			case "share":
				u, err = r.ShareUsage(Key(f[1]), Key(f[2]))
			case "account":
				u, err = r.AccountUsage(f[1])
			case "total":
				var t store.Totals
				t, err = r.Totals()
				u = store.Usage{Items: t.Items, Bytes: t.Bytes}
			}
			if err != nil {
				return err
			}
			want(h, when+": "+c.what, u, store.Usage{Items: c.items, Bytes: c.bytes})
		}
		return nil
	})
}
