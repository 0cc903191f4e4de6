package relay_test

import (
	"fmt"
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

// The endings of two quota refusals.
const (
	largestQueue = ", the account's largest queue"
	notPaired    = ", which has not paired with this host"
)

// listSenders publishes h's first sender list.
func (r *rig) listSenders(h *wiretest.Host, senders ...*wiretest.Host) {
	r.t.Helper()
	testkit.Succeeds(r.t, "publish a sender list", r.publish(h, r.Clock.Now(), senders...))
}

// wantAcmeItems checks how the items of the account acme are reported.
func (r *rig) wantAcmeItems(counted, inactive, unpaired int64) {
	r.t.Helper()
	var u relay.QuotaUsage
	r.View(func(v store.Reader) (err error) { u, err = r.Relay.QuotaUsage(v, acme); return err })
	testkit.Equal(r.t, "counted, inactive and unpaired items", [3]int64{u.Items, u.Inactive.Items, u.Unpaired.Items}, [3]int64{counted, inactive, unpaired})
}

// fillInOneBatch pushes n items in one request, and returns how many were accepted.
func (r *rig) fillInOneBatch(n int, from *wiretest.Host, to ...*wiretest.Host) (accepted int) {
	r.t.Helper()
	var items []wire.PushItem
	for range n {
		items = append(items, relaytest.Mail(from, to...))
	}
	for _, res := range r.push(from, items...) {
		if res.Status == relay.StatusAccepted {
			accepted++
		}
	}
	return accepted
}

func accountItems(n int64) func(*setup) { return limits(func(l *relay.Limits) { l.MaxOwnerItems = n }) }

func TestMailForRevokedHostsHasABoundedAllowance(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		desk := r.Enrol("desk", "acme")
		for round := range int64(4) {
			r.wantAcmeItems(0, 2*round, 0)
			testkit.Equal(t, "full queues", r.fullQueues(), "")
			lost := r.Enrol("lost", "acme")
			testkit.Equal(t, "accepted", r.fillInOneBatch(3, desk, lost), 2)
			testkit.Equal(t, "full queues", r.fullQueues(), "account acme 100% true")
			testkit.Equal(t, "mail for another host", r.fillQueue(desk, desk), "0 owner queue depth exceeded for lost"+largestQueue)
			r.revoke(lost)
		}
		r.wantAcmeItems(2, 8, 0)
		testkit.Contains(t, "beyond the allowance", r.fillQueue(desk, desk), "0 owner queue depth exceeded for this account, mostly")
		testkit.Equal(t, "unpaired mail", r.fillQueue(r.Enrol("x", "globex"), desk), "0 sender share exceeded for desk"+notPaired)

		r.Clock.Advance(14 * day)
		testkit.Equal(t, "notices", r.sweep().Notices, 2)
		r.wantAcmeItems(2, 0, 0)
	}, withAccounts, accountItems(2))
}

func TestMailForADeniedHostCountsAgainAfterTheDenial(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		block := func(h *wiretest.Host) {
			_, err := r.Relay.Block(t.Context(), h.Pub(), r.Clock.Now().Add(time.Minute), operator)
			testkit.Succeeds(t, "block", err)
		}
		desk, lost, spare := r.Enrol("desk", "acme"), r.Enrol("lost", "acme"), r.Enrol("spare", "acme")
		held := relaytest.Mail(desk, lost)
		r.pushed(desk, held, "accepted")
		r.mustApply(r.Relay.Hold, ref(lost, 1, held))
		block(lost)
		testkit.Equal(t, "for the denied host", r.fillQueue(desk, lost), "2 owner queue depth exceeded for lost, which is denied")
		testkit.Equal(t, "full queues", r.fullQueues(), "")
		testkit.Equal(t, "for another host", r.fillQueue(spare, desk), "3 owner queue depth exceeded for desk")
		r.wantAcmeItems(3, 3, 0)

		r.Clock.Advance(time.Minute)
		r.wantAcmeItems(6, 0, 0)
		testkit.Equal(t, "delivered", len(r.pull(lost, relay.PullQuery{}).Items), 2)
		block(spare)
		testkit.Equal(t, "a second denial gives no more space", r.fillInOneBatch(1, desk, spare), 0)
	}, withAccounts, accountItems(3))
}

func TestIssuerDenialFreesTheQuotaUntilTheHostEnrols(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		desk, lost := r.Enrol("desk", session{Account: "acme", Client: "c-2", For: day}.proof()), r.Enrol("lost", quarter.proof())
		r.setQuota(hostSubject(lost), relay.Quota{Items: 2})
		r.fillQueue(desk, lost)
		r.deny(relay.SourceIssuer, list("1", r.Clock.Now().Sub(t0), relay.DenyEntry{ClientID: quarter.Client, Until: r.Clock.Now().Add(time.Hour)}))
		for range 2 { // during the denial, and after it
			r.wantAcmeItems(0, 2, 0)
			testkit.Equal(t, "full queues", r.fullQueues(), "")
			r.Clock.Advance(2 * time.Hour)
		}
		testkit.Succeeds(t, "enrol again", r.TryEnrol(lost, "", quarter.proof()))
		r.wantAcmeItems(2, 0, 0)
	}, accountItems(2))
}

func TestUnpairedMailHasItsOwnAllowance(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		desk, one, two, small := r.Enrol("desk", "acme"), r.Enrol("one", "acme"), r.Enrol("two", "acme"), r.Enrol("small", "acme")
		x, y, friend := r.Enrol("x", "globex"), r.Enrol("y", "initech"), r.Enrol("friend", "globex")
		r.listSenders(desk, friend)
		r.setQuota(hostSubject(small), relay.Quota{Items: 2})
		testkit.Equal(t, "for a small queue", r.fillQueue(x, small), "1 sender share exceeded for small"+notPaired)
		testkit.Equal(t, "with two targets", r.fillInOneBatch(2, x, one, two), 1)
		testkit.Equal(t, "v1", r.pushV1(y, wireOf(relaytest.Mail(y, one)), wireOf(relaytest.Mail(y, one))),
			relay.V1Result{Stored: 1, Error: "quota:sender share exceeded for one" + notPaired})
		x = r.rotated(x)
		_, err := r.Relay.ForgetHosts(t.Context(), []wire.PublicKey{y.Pub()}, r.Clock.Now().Add(day), operator)
		testkit.Succeeds(t, "forget", err)
		r.pushed(x, relaytest.Receipt(x, two, relaytest.Mail(two, x).ID, 1), "rejected:quota:sender share exceeded for two"+notPaired)
		r.wantAcmeItems(4, 0, 4)
		testkit.Equal(t, "full queues", r.fullQueues(), "")

		testkit.Equal(t, "own mail", r.fillInOneBatch(30, desk, one), 30)
		r.rotated(one)
		testkit.Equal(t, "a paired host's mail", r.fillQueue(friend, r.rotated(desk)), "6 owner queue depth exceeded for desk's account")
		r.wantAcmeItems(40, 0, 4)
	}, withAccounts, accountItems(40))
}

func TestUnpairedMailDoesNotFillAnAccount(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		desk, spare, x := r.Enrol("desk", "acme"), r.Enrol("idle", "acme"), r.Enrol("evil", "globex")
		size := int64(len(wireOf(relaytest.Mail(x, spare))))
		r.setQuota(hostSubject(desk), relay.Quota{Bytes: size - 1})
		testkit.Equal(t, "an item that is too large", r.fillQueue(x, desk), "0 queue bytes exceeded for desk")
		r.setQuota(acme, relay.Quota{Bytes: 20 * size})
		testkit.Equal(t, "a tenth of the bytes", r.fillInOneBatch(3, x, spare), 2)
		testkit.Equal(t, "full queues", r.fullQueues(), "")
		r.setQuota(acme, relay.Quota{Bytes: 2 * size}) // all of it, as an older relay allowed
		r.block(spare.Pub(), time.Time{}, operator)
		r.wantAcmeItems(0, 2, 2)
	}, withAccounts, limits(func(l *relay.Limits) { l.MaxSenderItems = 3 }))
}

func TestUnpairedMailIsRefusedByAHalfFullAccount(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		desk, spare, x := r.Enrol("desk", "acme"), r.Enrol("spare", "acme"), r.Enrol("x", "globex")
		testkit.Equal(t, "own mail", r.fillInOneBatch(19, desk, spare), 19)
		testkit.Equal(t, "unpaired mail", r.fillQueue(x, spare), "1 sender share exceeded for spare"+notPaired)
		testkit.Equal(t, "own mail up to the quota", r.fillInOneBatch(21, desk, spare), 20)
	}, withAccounts, accountItems(40))
}

func TestForgottenSendersFreeNoQuota(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		spare := r.Enrol("spare", "acme")
		for _, want := range []int{2, 0} {
			sender := r.Enrol("sender", "acme")
			testkit.Equal(t, "accepted", r.fillInOneBatch(3, sender, spare), want)
			_, err := r.Relay.ForgetHosts(t.Context(), []wire.PublicKey{sender.Pub()}, r.Clock.Now().Add(day), operator)
			testkit.Succeeds(t, "forget", err)
		}
	}, withAccounts, accountItems(2))
}

//test:slow
func TestReplicasShareTheUnpairedAllowance(t *testing.T) {
	a, b := twoReplicas(t, withAccounts, accountItems(50))
	spare := a.Enrol("spare", "acme")
	var pushes sync.WaitGroup
	for i, r := range []*rig{a, b, a, b} {
		x := r.Enrol(fmt.Sprint("x", i), "globex")
		pushes.Go(func() { r.fillInOneBatch(3, x, spare) })
	}
	pushes.Wait()
	b.wantAcmeItems(5, 0, 5)
}
