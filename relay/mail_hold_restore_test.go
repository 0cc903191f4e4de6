package relay_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// Earlier releases kept holds and discards only in the relay log.
func TestEarlierHoldsBecomePolicies(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	sender, target := r.Enrol("alpha").Pub(), r.Enrol("beta").Pub()
	logAction := func(op, items string) {
		entry := fmt.Appendf(nil, `{"v":1,"groups":[{"target":%q,"sender":%q,"kind":"envelope","items":[%s]}]}`, target, sender, items)
		testkit.Succeeds(t, "log "+op, r.Store.Update(t.Context(), func(tx store.Tx) error { return tx.AppendLog(r.Clock.Now(), op, entry) }))
	}
	logAction("hold", `{"id":"held"},{"id":"discarded"},{"id":"released"}`)
	logAction("discard", `{"id":"discarded"}`)
	logAction("release", `{"id":"released"}`)
	testkit.Succeeds(t, "record", r.Relay.RecordEarlierHolds(t.Context()))

	value := func(sender, target wire.PublicKey, more string) string {
		return fmt.Sprintf(`[{"sender":%q,"target":%q%s}]`, sender, target, more)
	}
	got := map[string]string{}
	for _, p := range testkit.Must(r.Store.RevocationRecord(t.Context())).Policies {
		got[p.Subject] = p.Value
	}
	testkit.Equal(t, "held", got["item held"], value(sender, target, ""))
	testkit.Equal(t, "discarded", got["item discarded"], value(sender, target, `,"discarded":true`))
	testkit.Equal(t, "released", got["item released"], "")
}

// broadcast enrols hosts, and pushes one message to all of them.
func (r *rig) broadcast(sender *wiretest.Host, n int) (hosts []*wiretest.Host, draft wire.Envelope) {
	for i := range n {
		hosts = append(hosts, r.Enrol(fmt.Sprint("host-", i)))
	}
	draft = sender.Draft(hosts[0], "hello", "to everybody")
	for some := range slices.Chunk(hosts, 20) {
		r.pushed(sender, relaytest.Sealed(sender, draft, some...), "accepted")
	}
	return hosts, draft
}

func manyHosts(s *setup) { s.Limits.EnrolPerMinute, s.Limits.PushesPerMinute = 1e6, 1e6 }

// withheldRows returns the copies in each row of state.PolicyWithheld.
func (r *rig) withheldRows() (rows [][]store.WithheldCopy) {
	for _, p := range testkit.Must(r.Store.RevocationRecord(r.t.Context())).Policies {
		if p.Kind == state.PolicyWithheld && p.Value != "" {
			var copies []store.WithheldCopy
			testkit.Succeeds(r.t, "decode "+p.Subject, json.Unmarshal([]byte(p.Value), &copies))
			rows = append(rows, copies)
		}
	}
	return rows
}

// joinWithheldRows stores all copies of an item in one row, as version 0.8.0 did.
func (r *rig) joinWithheldRows(id string) {
	all, policies := slices.Concat(r.withheldRows()...), testkit.Must(r.Store.RevocationRecord(r.t.Context())).Policies
	for i := range all {
		all[i].ItemID = ""
	}
	testkit.Succeeds(r.t, "join the rows", r.Store.Update(r.t.Context(), func(tx store.Tx) error {
		for _, p := range policies {
			if p.Kind != state.PolicyWithheld {
				continue
			}
			row := store.Policy{Kind: p.Kind, Subject: p.Subject, ChangedAt: r.Clock.Now()}
			if p.Subject == store.WithheldPrefix+id {
				row.Value = testkit.Must(json.Marshal(all))
			}
			if err := tx.SetPolicy(row); err != nil {
				return err
			}
		}
		return nil
	}))
}

// Each change reads and writes only short rows, which is what makes a hold of many copies
// linear. Every copy must still be listed exactly once, whatever keys its hosts have by then.
func TestGeneratedHoldsOfABroadcast(t *testing.T) {
	t.Parallel()
	for seed := range uint64(3) {
		random, r := rand.New(rand.NewPCG(seed, 0)), newRig(t, manyHosts)
		sender := r.Enrol("sender")
		hosts, draft := r.broadcast(sender, 24)
		r.changeSenderMail(sender, relay.MailHold, operator)
		if seed%2 == 0 {
			r.joinWithheldRows(draft.ID)
		}
		r.rotated(sender)
		withheld := len(hosts)
		for _, i := range random.Perm(len(hosts)) {
			if random.IntN(2) == 0 {
				hosts[i] = r.rotated(hosts[i])
			}
			held := []relay.ItemRef{r.heldRef(hosts[i])}
			if random.IntN(3) == 0 {
				testkit.Equal(t, "discarded", testkit.Must(r.Relay.Discard(t.Context(), held, operator))[0].Done, true)
			} else {
				held[0].Seq = testkit.Must(r.Relay.Release(t.Context(), held, operator))[0].NewSeq
				if random.IntN(2) == 0 {
					testkit.Equal(t, "held again", testkit.Must(r.Relay.Hold(t.Context(), held, operator))[0].Done, true)
				} else {
					withheld--
				}
			}
			rows := r.withheldRows()
			testkit.Equal(t, fmt.Sprint("listed copies with seed ", seed), len(slices.Concat(rows...)), withheld)
			if slices.ContainsFunc(rows, func(row []store.WithheldCopy) bool { return len(row) > 8 }) {
				t.Fatalf("seed %d: a row has more than 8 copies", seed)
			}
		}
	}
}

// heldRef returns the one item that is held for a host.
func (r *rig) heldRef(h *wiretest.Host) (ref relay.ItemRef) {
	testkit.Succeeds(r.t, "list held items", r.Store.View(r.t.Context(), func(v store.Reader) error {
		return v.Held(func(it store.HeldItem) bool {
			if it.Target == h.Pub() {
				ref = relay.ItemRef{Target: it.Target, Seq: it.Seq, ID: it.ID}
			}
			return true
		})
	}))
	return ref
}

// mergeRecordOf merges the revocation record of a later store, as a recovery from the bucket does.
func (r *rig) mergeRecordOf(later *rig) {
	ctx := r.t.Context()
	record := testkit.Must(later.Store.RevocationRecord(ctx))
	testkit.Succeeds(r.t, "merge", r.Store.Update(ctx, func(tx store.Tx) error {
		_, _, err := revocation.Merge(ctx, tx, []revocation.Record{record}, r.Clock.Now())
		return err
	}))
}

// A host that uses its next key before its rotation arrives leaves two copies of an item in one
// queue. The record lists them as one.
func TestRecordHoldsEveryCopyOfAnItem(t *testing.T) {
	t.Parallel()
	for _, rotating := range []string{"sender", "target"} {
		t.Run(rotating, func(t *testing.T) {
			t.Parallel()
			r, older := newRig(t), newRig(t)
			sender, target, bystander := wiretest.NewHost("sender"), wiretest.NewHost("target"), wiretest.NewHost("bystander")
			former, next := sender, wiretest.NewHost(rotating)
			nextSender, nextTarget := next, target
			if rotating == "target" {
				former, nextSender, nextTarget = target, sender, next
			}
			draft := sender.Draft(target, "hello", "twice")
			for _, r := range []*rig{r, older} {
				for _, h := range []*wiretest.Host{sender, target, next, bystander} {
					testkit.Succeeds(t, "enrol", r.TryEnrol(h, ""))
				}
				r.pushed(sender, relaytest.Sealed(sender, draft, target), "accepted")
				r.pushed(nextSender, relaytest.Sealed(nextSender, draft, nextTarget), "accepted")
				sameID := bystander.Draft(target, "hello", "unrelated")
				sameID.ID = draft.ID
				r.pushed(bystander, relaytest.Sealed(bystander, sameID, target), "accepted")
				testkit.Must(r.rotate(former, next))
				testkit.Equal(t, "queued", len(r.queue(nextTarget)), 3)
			}
			r.changeSenderMail(nextSender, relay.MailHold, operator)
			older.mergeRecordOf(r)
			testkit.Equal(t, "deliverable after the hold", len(r.queue(nextTarget)), 1)
			testkit.Equal(t, "deliverable after the recovery", len(older.queue(nextTarget)), 1)
		})
	}
}

// A store that went back in time has half of the copies queued, and gets the others again.
func TestHoldsOfABroadcastApplyToAnOlderStore(t *testing.T) {
	t.Parallel()
	r, older := newRig(t, manyHosts), newRig(t, manyHosts)
	sender := r.Enrol("sender")
	hosts, draft := r.broadcast(sender, 20)
	r.changeSenderMail(sender, relay.MailHold, operator)

	testkit.Succeeds(t, "enrol", older.TryEnrol(sender, ""))
	var first, second []*wiretest.Host
	for i, h := range hosts {
		testkit.Succeeds(t, "enrol", older.TryEnrol(h, ""))
		if i%2 == 0 {
			first = append(first, h)
		} else {
			second = append(second, h)
		}
	}
	older.pushed(sender, relaytest.Sealed(sender, draft, first...), "accepted")
	older.mergeRecordOf(r)
	older.pushed(sender, relaytest.Sealed(sender, draft, second...), "accepted")
	for _, h := range hosts {
		testkit.Equal(t, "deliverable items of "+h.Name, len(older.queue(h)), 0)
		testkit.Equal(t, "held for "+h.Name, older.heldRef(h).ID, draft.ID)
	}
}

// The time per copy should be the same for every size.
func BenchmarkHoldBroadcast(b *testing.B) {
	for _, n := range []int{200, 2000} {
		b.Run(fmt.Sprint(n, " hosts"), func(b *testing.B) {
			r := newRig(b, manyHosts)
			sender := r.Enrol("sender")
			r.broadcast(sender, n)
			for _, op := range []relay.MailOp{relay.MailHold, relay.MailRelease, relay.MailDiscard} {
				began := time.Now()
				r.changeSenderMail(sender, op, operator)
				b.ReportMetric(float64(time.Since(began).Microseconds())/float64(n), "µs/"+string(op))
			}
		})
	}
}
