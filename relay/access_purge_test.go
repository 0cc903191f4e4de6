package relay_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// finishPurges does what the purge job does.
func (r *rig) finishPurges() {
	r.t.Helper()
	for {
		account, due := "", false
		r.View(func(v store.Reader) (err error) { account, due, err = relay.NextPurge(v); return err })
		if !due {
			return
		}
		testkit.Must(r.Relay.ContinuePurge(r.t.Context(), account))
	}
}

func (r *rig) purge(account string) relay.PurgeCounts {
	r.t.Helper()
	testkit.Must(r.Relay.StartPurge(r.t.Context(), account, operator))
	r.finishPurges()
	return r.purged(account)
}

func (r *rig) purged(account string) (n relay.PurgeCounts) {
	r.View(func(v store.Reader) error {
		s, err := relay.ReadAccountState(v, account)
		n = s.Purge.PurgeCounts
		return err
	})
	return n
}

// purgeFixture is an account with one of everything. Its hosts' names contain "secret".
type purgeFixture struct {
	keys     []*wiretest.Host
	outsider *wiretest.Host
	unread   []string // IDs of the outsider's mail to the account
}

func (r *rig) accountToPurge() (d purgeFixture) {
	d.outsider = r.Enrol("outsider", "other")
	first, idle := r.Enrol("secret-1"), r.Enrol("secret-2", "acme")
	r.pushed(first, relaytest.Mail(first, d.outsider), "accepted")
	r.pushed(idle, relaytest.Mail(idle, d.outsider), "accepted")
	second := r.rotated(first) // the first key never had the account
	testkit.Succeeds(r.t, "join the account", r.TryEnrol(second, "", "acme"))
	third := r.rotated(second)
	r.pushed(idle, relaytest.Mail(idle, third), "accepted")
	r.encKey(third)
	for _, s := range []relay.QuotaSubject{{Account: "acme"}, {Host: third.Pub()}} {
		r.setQuota(s, relay.Quota{Items: 100})
	}
	r.publishChain(wiretest.NewHost("secret-1"), first, second, third)
	testkit.Succeeds(r.t, "publish", r.publish(third, t0, d.outsider, idle))
	queued, held, sent := relaytest.Mail(d.outsider, third), relaytest.Mail(d.outsider, third), relaytest.Mail(third, d.outsider)
	r.pushed(d.outsider, queued, "accepted")
	r.pushAndHold(d.outsider, third, held)
	r.pushAndHold(third, d.outsider, sent)
	r.push(third, relaytest.Item("envelope", "junk", relaytest.Target(d.outsider, []byte("junk"))))
	testkit.Succeeds(r.t, "heartbeat", r.Relay.WriteHeartbeat(r.t.Context()))
	testkit.Equal(r.t, "forget", r.forget(idle), "")
	d.keys, d.unread = []*wiretest.Host{first, second, third, idle}, []string{queued.ID, held.ID}
	return d
}

// wantGone checks that only the log, policies and revocations still refer to the account.
func (r *rig) wantGone(d purgeFixture) {
	r.t.Helper()
	testkit.Succeeds(r.t, "heartbeat", r.Relay.WriteHeartbeat(r.t.Context()))
	var dump string
	for line := range strings.Lines(r.dump()) {
		removedPolicy := strings.Contains(line, "-quota") && strings.Contains(line, "<nil>")
		if !strings.Contains(line, `"type":"relay-`) && !strings.Contains(line, "account:acme") && !removedPolicy {
			dump += line
		}
	}
	for _, word := range []string{"secret", strings.Trim(fmt.Sprint([]byte("secret")), "[]"), "acme", "junk", "-quota"} {
		if strings.Contains(dump, word) {
			r.t.Errorf("the store still contains %q:\n%s", word, dump)
		}
	}
	for _, h := range d.keys {
		key := h.Pub()
		testkit.Equal(r.t, "rows with a purged key", strings.Count(dump, fmt.Sprint(key[:])), 1)
		refused(r.t, "enrol a purged key", r.TryEnrol(h, ""), relay.Forbidden, "REVOKED")
	}
	r.wantNotice(d.outsider, d.unread...)
}

func TestPurge(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	d := r.accountToPurge()
	before := r.dump()
	testkit.Must(r.Relay.StartPurge(t.Context(), "acme", relay.Action{Actor: "ann", Dry: true}))
	testkit.Equal(t, "store after a dry run", r.dump(), before)
	r.View(func(v store.Reader) error {
		testkit.Equal(t, "plan", testkit.Must(relay.PlanPurge(v, "acme")), relay.PurgeCounts{Keys: 4, Sent: 3, Received: 3})
		return nil
	})
	testkit.Equal(t, "purge", r.purge("acme"), relay.PurgeCounts{Keys: 4, Sent: 3, Received: 3, Notices: 2, DedupRows: 6})
	r.wantGone(d)
	refused(t, "new key", r.TryEnrol(wiretest.NewHost("new"), "", "acme"), relay.Forbidden, "DENIED")
}

func TestPurgeSurvivesARestore(t *testing.T) {
	t.Parallel()
	for _, source := range restoreSources[:3] {
		t.Run(source, func(t *testing.T) {
			r := newRig(t, withAccounts)
			d := r.accountToPurge()
			before := r.snapshot()
			r.purge("acme")
			after := r.snapshot()
			r.restore(before, source)
			testkit.Equal(t, "delivered before the purge resumes", len(r.pull(d.outsider, relay.PullQuery{}).Items), 0)
			r.finishPurges()
			r.wantGone(d)
			r.restore(after, source)
			r.wantGone(d)
		})
	}
}

func TestRepeatedPurgeSparesNewHosts(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	old := r.Enrol("old", "acme")
	before := r.snapshot()
	testkit.Must(r.Relay.StartPurge(t.Context(), "acme", operator))
	_, err := r.Relay.UnblockAccount(t.Context(), "acme", operator)
	refused(t, "unblock during the purge", err, relay.Conflict, "PURGING")
	r.finishPurges()
	testkit.Must(r.Relay.UnblockAccount(t.Context(), "acme", operator))
	r.restore(before, withOldStore)
	fresh := r.Enrol("fresh", "acme")
	r.finishPurges()
	r.caller(fresh)
	e, _ := r.enrolment(old)
	testkit.Equal(t, "old host", e.AuthorizedBy+e.Name+e.Account, store.AuthorizedPurged)
}

func TestPurgeSparesAHostThatChangedAccount(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	former := r.Enrol("ann", "acme")
	ann := r.rotated(former)
	testkit.Succeeds(t, "change the account", r.TryEnrol(ann, "", "other"))
	testkit.Equal(t, "purged keys", r.purge("acme").Keys, 0)
	r.caller(ann)
	e, _ := r.enrolment(former)
	testkit.Equal(t, "account of the former key", e.Account, "other")
}

func TestPurgeDoesNotWaitForAFullQueue(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts, limits(func(l *relay.Limits) { l.MaxQueueItems = 2 }))
	ann, bob, eve := r.Enrol("ann", "acme"), r.Enrol("bob"), r.Enrol("eve")
	r.push(bob, relaytest.Mail(bob, ann), relaytest.Mail(bob, ann))
	r.pushed(eve, relaytest.Mail(eve, bob), "accepted")
	r.pushed(ann, relaytest.Mail(ann, bob), "accepted")
	r.full.Store(true) // the disk is full too
	testkit.Equal(t, "purge", r.purge("acme"), relay.PurgeCounts{Keys: 1, Sent: 1, Received: 2, Notices: 1, SendersFull: 1, DedupRows: 3})
}

// insertMany stores n envelopes without the cost of sealing them.
func (r *rig) insertMany(from, target *wiretest.Host, n int) {
	testkit.Succeeds(r.t, "fill", r.Store.Update(r.t.Context(), func(tx store.Tx) (err error) {
		for i := 0; i < n && err == nil; i++ {
			body := []byte(fmt.Sprint(i))
			_, err = tx.Insert(store.Item{Target: target.Pub(), Sender: from.Pub(), Kind: store.KindEnvelope, ID: string(body),
				Hash: wire.Hash(body), Wire: body, AcceptedAt: t0})
		}
		return err
	}))
}

// On a full disk the batches are small, so a few items take several calls.
func TestPurgeResumes(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	ann, bob, eve := r.Enrol("ann", "acme"), r.Enrol("bob"), r.Enrol("eve")
	r.insertMany(eve, bob, 300)
	r.insertMany(ann, bob, 600)
	r.insertMany(eve, ann, 700)
	r.full.Store(true)
	testkit.Must(r.Relay.StartPurge(t.Context(), "acme", operator))
	testkit.Equal(t, "finished in one call", testkit.Must(r.Relay.ContinuePurge(t.Context(), "acme")), false)
	r.full.Store(false)
	r.restart()
	var overlapping sync.WaitGroup
	overlapping.Go(r.finishPurges)
	r.finishPurges()
	overlapping.Wait()
	testkit.Equal(t, "purge", r.purged("acme"), relay.PurgeCounts{Keys: 1, Sent: 600, Received: 700, Notices: 700, DedupRows: 1300})
	testkit.Equal(t, "mail of others", r.usage(bob).Items, 300)
	testkit.Equal(t, "log entries", len(r.log("account-purged")), 1)
}

//test:slow
func TestRestoreDuringAPurge(t *testing.T) {
	t.Parallel()
	for _, source := range restoreSources[:3] {
		t.Run(source, func(t *testing.T) {
			r := newRig(t, withAccounts)
			ann, bob := r.Enrol("secret", "acme"), r.Enrol("bob")
			r.insertMany(ann, bob, 1400)
			before := r.snapshot()
			d := purgeFixture{keys: []*wiretest.Host{ann, r.rotated(ann), r.Enrol("secret-2", "acme")}, outsider: bob}
			r.full.Store(true)
			testkit.Must(r.Relay.StartPurge(t.Context(), "acme", operator))
			testkit.Equal(t, "finished", testkit.Must(r.Relay.ContinuePurge(t.Context(), "acme")), false)
			r.full.Store(false)
			during := r.snapshot()
			for _, snapshot := range []string{before, during} {
				r.restore(snapshot, source)
				testkit.Equal(t, "deliverable after the restore", r.usage(bob).Items, 0)
				r.finishPurges()
				r.wantGone(d)
			}
		})
	}
}

// BenchmarkPurge purges 20,000 items among 220,000 dedup rows while another host pushes.
func BenchmarkPurge(b *testing.B) {
	for b.Loop() {
		b.StopTimer()
		r := newRig(b, withAccounts, limits(func(l *relay.Limits) { l.PushesPerMinute, l.MaxQueueItems, l.MaxSenderItems = 1e6, 1e6, 1e6 }))
		ann, bob, eve := r.Enrol("ann", "acme"), r.Enrol("bob"), r.Enrol("eve")
		r.insertMany(ann, bob, 10_000)
		r.insertMany(bob, ann, 10_000)
		for i := range 20 {
			r.insertMany(r.Enrol(fmt.Sprint("host", i)), eve, 10_000)
			r.ack(eve, int64(i+1)*10_000)
		}
		b.StartTimer()
		purged := make(chan relay.PurgeCounts, 1)
		go func() { purged <- r.purge("acme") }()
		var took []time.Duration
		for len(purged) == 0 {
			it, start := relaytest.Mail(bob, eve), time.Now()
			r.pushed(bob, it, "accepted")
			took = append(took, time.Since(start))
		}
		slices.Sort(took)
		b.ReportMetric(took[len(took)/2].Seconds()*1000, "median-push-ms")
		b.ReportMetric(took[len(took)-1].Seconds()*1000, "slowest-push-ms")
	}
}
