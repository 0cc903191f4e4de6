package relay_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// pushMalformed pushes an item that counts as both a refusal and a rejection.
func (r *rig) pushMalformed(from, target *wiretest.Host) {
	r.t.Helper()
	testkit.HasPrefix(r.t, "status", r.push(from, relaytest.Item("envelope", "junk", relaytest.Target(target, []byte("junk"))))[0].Status, "rejected:")
}

// wantSamples checks the counts of the refusals and of the rejection totals by sender.
func (r *rig) wantSamples(what string, want map[wire.PublicKey]int64) {
	r.t.Helper()
	refusals, rejections := map[wire.PublicKey]int64{}, map[wire.PublicKey]int64{}
	for _, x := range testkit.Must(r.Relay.Refusals(r.t.Context())) {
		refusals[x.Sender] += x.Count
	}
	for _, x := range testkit.Must(r.Relay.Rejections(r.t.Context())) {
		rejections[x.Sender] += x.Count
	}
	testkit.Equal(r.t, what+": refusals", fmt.Sprint(refusals), fmt.Sprint(want))
	testkit.Equal(r.t, what+": rejections", fmt.Sprint(rejections), fmt.Sprint(want))
}

func TestReplicasMergeRejections(t *testing.T) {
	a, b := twoReplicas(t)
	alpha, beta := a.Enrol("alpha"), a.Enrol("beta")
	a.pushMalformed(alpha, beta)
	b.Clock.Advance(time.Minute)
	b.pushMalformed(alpha, beta)
	b.pushMalformed(beta, alpha)
	b.wantSamples("its own, before a heartbeat", map[wire.PublicKey]int64{alpha.Pub(): 1, beta.Pub(): 1})
	beatAll(b, a, b, a) // the older ones arrive last
	for _, r := range []*rig{a, b} {
		r.wantSamples("merged", map[wire.PublicKey]int64{alpha.Pub(): 2, beta.Pub(): 1})
	}
	for _, x := range testkit.Must(a.Relay.RejectedItems(t.Context(), func(id string) bool { return id == "junk" })) {
		if x.Sender == alpha.Pub() {
			testkit.Equal(t, "item", fmt.Sprint(x.Count, x.FirstAt, x.LastAt), fmt.Sprint(2, a.Clock.Now(), b.Clock.Now()))
		}
	}

	b.pushMalformed(alpha, beta)
	next := a.rotated(alpha)
	beatAll(a, b)
	a.wantSamples("after a rotation", map[wire.PublicKey]int64{next.Pub(): 3, beta.Pub(): 1})

	ids := []int64{testkit.Must(a.Relay.Refusals(t.Context()))[0].ID}
	testkit.Equal(t, "dismissed", testkit.Must(b.Relay.Dismiss(t.Context(), ids, operator)), 1)
	beatAll(a, b)
	testkit.Equal(t, "refusals left", len(testkit.Must(a.Relay.Refusals(t.Context()))), 1)
}

func TestReplicasForgetPurgedAndOldRejections(t *testing.T) {
	a, b := twoReplicas(t, withAccounts)
	doomed, outsider := a.Enrol("doomed", "acme"), a.Enrol("outsider")
	b.pushMalformed(doomed, outsider)
	beatAll(b)
	b.pushMalformed(doomed, outsider) // still in memory during the purge
	a.purge("acme")
	beatAll(b)
	a.wantSamples("after the purge", nil)

	b.Clock.Advance(-b.Relay.DedupHorizon() - day)
	b.pushMalformed(outsider, outsider)
	beatAll(b)
	testkit.Equal(t, "rejections before the sweep", len(testkit.Must(a.Relay.Rejections(t.Context()))), 1)
	a.sweep()
	testkit.Equal(t, "rejections after the sweep", len(testkit.Must(a.Relay.Rejections(t.Context()))), 0)
}

func TestReplicasCountOnceAfterAnUnknownCommit(t *testing.T) {
	a, b := twoReplicas(t)
	alpha, beta := a.Enrol("alpha"), a.Enrol("beta")
	var sent int64
	// Each round loses the result of the next commit of the heartbeat job, until none is left.
	for lost := true; lost; {
		for _, r := range []*rig{a, b} {
			r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
			r.pushMalformed(alpha, beta)
			sent++
		}
		a.shared.loseIn.Store(sent / 2)
		_, _ = a.Relay.WriteHeartbeat(t.Context()), a.Relay.RecordStats(t.Context())
		lost = a.shared.loseIn.Swap(0) <= 0
		beatAll(b, a)
	}
	b.wantSamples("samples", map[wire.PublicKey]int64{alpha.Pub(): sent})
	for _, r := range []*rig{a, b} {
		total := testkit.Must(r.Relay.Stats(t.Context(), r.Clock.Now().Add(-time.Hour), 0)).Total.Values
		testkit.Equal(t, "accepted and rejected", fmt.Sprint(total.Accepted, total.Rejected), fmt.Sprint(sent, sent))
	}

	b.Clock.Advance(3 * relay.ActivitySlot)
	b.View(func(v store.Reader) error {
		activity := testkit.Must(b.Relay.TotalActivity(v))
		var recent int64
		for _, n := range activity.Accepted[:relay.ActivitySlots-2] {
			recent += n
		}
		testkit.Equal(t, "activity", fmt.Sprint(recent, activity.TotalAccepted), fmt.Sprint(sent, sent))
		return nil
	})
}

func TestReplicasReportEachOthersFullQueues(t *testing.T) {
	a, b := twoReplicas(t, limits(func(l *relay.Limits) { l.MaxQueueBytes = 10 }))
	alpha, beta := a.Enrol("alpha"), a.Enrol("beta")
	// The queues stay empty, so only the rejecting replica knows that they are full.
	testkit.HasPrefix(t, "status", a.push(alpha, relaytest.Mail(alpha, beta))[0].Status, "rejected:quota")
	testkit.HasPrefix(t, "status", b.push(beta, relaytest.Mail(beta, alpha))[0].Status, "rejected:quota")
	beatAll(a, b)
	for _, r := range []*rig{a, b} {
		r.View(func(v store.Reader) error {
			list := testkit.Must(r.Relay.FullQueues(v))
			testkit.Equal(t, "two full queues", len(list) == 2 && list[0].Full && list[1].Full, true)
			return nil
		})
	}
}

func TestIdleReplicaNoticesAQuotaSetOnAnother(t *testing.T) {
	a, b := twoReplicas(t)
	alpha, beta := a.Enrol("alpha"), a.Enrol("beta")
	a.push(alpha, relaytest.Mail(alpha, beta))
	countFull := func() (n int) {
		b.View(func(v store.Reader) error { n = len(testkit.Must(b.Relay.FullQueues(v))); return nil })
		return n
	}
	testkit.Equal(t, "full queues at first", countFull(), 0)
	_, _, err := a.Relay.SetQuota(t.Context(), hostSubject(beta), relay.Quota{Items: 1}, 0, operator)
	testkit.Succeeds(t, "set a quota", err)
	b.Clock.Set(b.Clock.Now().Add(time.Minute))
	testkit.Equal(t, "full queues a minute later", countFull(), 1)
}
