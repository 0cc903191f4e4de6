package relay_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// pool is a job link, as the host that serves the jobs sees it.
type pool struct {
	r      *rig
	owner  *wiretest.Host
	link   wire.LinkKey
	offers []wire.PairSlot
}

func slotID(n int) string { return wire.LinkKey{Key: [32]byte{2, byte(n)}}.SlotID() }

// newPool enrols a host and offers its slots for a day.
func (r *rig) newPool(slots int) *pool {
	owner := r.Enrol("worker")
	p := &pool{r: r, owner: owner, link: wire.LinkKey{Key: [32]byte{1}, Host: owner.Name, HostKey: owner.Pub()}}
	for i := range slots {
		p.offers = append(p.offers, wire.PairSlot{ID: slotID(i), Pool: p.link.SlotID(), Expires: r.Clock.Now().Add(day).UnixMilli()})
	}
	p.offer()
	return p
}

func (p *pool) offer() []wire.PairSlot {
	p.r.t.Helper()
	slots, err := p.r.Relay.OfferPairings(p.r.t.Context(), p.r.caller(p.owner), p.offers)
	testkit.Succeeds(p.r.t, "offer", err)
	return slots
}

// requestOf returns a job's request, with the deadline of its enrolment.
func (p *pool) requestOf(job *wiretest.Host) wire.PairRequest {
	return p.link.JobRequest(job.Pub(), p.r.caller(job).SessionEnds)
}

func (p *pool) request(via *rig, job *wiretest.Host) (wire.PairReply, error) {
	return via.Relay.RequestPairing(via.t.Context(), via.caller(job), p.link.HostKey, p.link.SlotID(), p.requestOf(job))
}

// wantResult sends a job's request. result is "" if the job must wait.
func (p *pool) wantResult(job *wiretest.Host, result string) {
	p.r.t.Helper()
	reply, err := p.request(p.r, job)
	testkit.Succeeds(p.r.t, "request", err)
	testkit.Equal(p.r.t, "result", reply.Result, result)
}

func (p *pool) wantRefusal(job *wiretest.Host, kind relay.Kind, code string) {
	p.r.t.Helper()
	_, err := p.request(p.r, job)
	refused(p.r.t, "request", err, kind, code)
}

func (p *pool) reply(slot int, job *wiretest.Host, result string) {
	p.offers[slot].Reply = p.link.Reply(p.requestOf(job), result)
	p.offer()
}

// wantRequests checks whose request each slot has. nil means none.
func (p *pool) wantRequests(jobs ...*wiretest.Host) {
	p.r.t.Helper()
	for i, slot := range p.offer() {
		var want wire.PairRequest
		if jobs[i] != nil {
			want = p.requestOf(jobs[i])
		}
		testkit.Equal(p.r.t, fmt.Sprint("the request in slot ", i), slot.Request, want)
	}
}

func (p *pool) tag() string { return p.r.pull(p.owner, relay.PullQuery{WatchJobs: true}).JobsTag }

func onPool(t *testing.T, slots int, test func(t *testing.T, r *rig, p *pool)) {
	onClockedStores(t, func(*setup) {}, func(t *testing.T, r, _ *rig) { test(t, r, r.newPool(slots)) })
}

func TestPoolSlotsAreReused(t *testing.T) {
	onPool(t, 2, func(t *testing.T, r *rig, p *pool) {
		first, second, third := r.startJob("", time.Hour), r.startJob("", time.Hour), r.startJob("", time.Hour)
		for _, job := range []*wiretest.Host{first, first, second, second} {
			p.wantResult(job, "")
		}
		p.wantRefusal(third, relay.Conflict, wire.CodeLinkBusy)
		p.wantRequests(first, second)

		p.reply(0, first, wire.PairAccepted)
		p.wantResult(first, wire.PairAccepted)
		p.wantRefusal(third, relay.Conflict, wire.CodeLinkBusy)
		p.reply(1, second, wire.PairTaken) // a refusal does not take the slot
		p.wantResult(third, "")
		p.wantResult(second, wire.PairTaken)
		p.wantRequests(nil, third)

		p.offers[0].Reply = wire.PairReply{}
		p.offer()
		next := r.startJob("", time.Hour)
		p.wantResult(next, "")
		p.wantRequests(next, third)
	})
}

func TestDisplacedRequestFindsAnotherSlot(t *testing.T) {
	onPool(t, 2, func(t *testing.T, r *rig, p *pool) {
		paired, waiting := r.startJob("", time.Hour), r.startJob("", time.Hour)
		p.wantResult(waiting, "")
		seen := p.tag()
		p.reply(0, paired, wire.PairAccepted) // as after a restore
		p.wantRequests(nil, nil)
		p.wantResult(waiting, "")
		p.wantRequests(nil, waiting)
		if tag := p.tag(); tag == seen {
			t.Errorf("got the same tag %q; want the host to learn of the moved request", tag)
		}
		p.reply(0, waiting, wire.PairAccepted) // in another slot than its request
		p.wantRequests(nil, nil)
		p.wantResult(waiting, wire.PairAccepted)
	})
}

func TestPoolDropsTheRequestsOfJobsThatHaveEnded(t *testing.T) {
	onPool(t, 3, func(t *testing.T, r *rig, p *pool) {
		overdue, left, revoked := r.startJob("", time.Minute), r.startJob("", time.Hour), r.startJob("", time.Hour)
		for _, job := range []*wiretest.Host{overdue, left, revoked} {
			p.wantResult(job, "")
		}
		r.Clock.Advance(time.Minute)
		r.leave(left)
		r.revoke(revoked)
		p.wantRequests(nil, nil, nil)
		testkit.Equal(t, "tag", p.tag(), "")
	})
}

func TestOfferReportsTheJobsThatHaveLeft(t *testing.T) {
	onPool(t, 4, func(t *testing.T, r *rig, p *pool) {
		running, left, swept := r.startJob("", time.Hour), r.startJob("", time.Hour), r.startJob("", time.Minute)
		for i, job := range []*wiretest.Host{running, left, swept} {
			p.reply(i, job, wire.PairAccepted)
		}
		p.offers[3].Reply = p.link.Reply(p.link.JobRequest(wiretest.NewJob().Pub(), r.Clock.Now().Add(time.Hour)), wire.PairAccepted) // a restore has lost it
		p.offers[0].Left = true
		r.leave(left)
		r.Clock.Advance(time.Minute)
		r.sweep()
		var got []bool
		for _, slot := range p.offer() {
			got = append(got, slot.Left)
		}
		testkit.EqualSlices(t, "left", got, []bool{false, true, true, false})
	})
}

func TestPoolExpires(t *testing.T) {
	onPool(t, 1, func(t *testing.T, r *rig, p *pool) {
		p.offers[0].Expires = r.Clock.Now().Add(1000 * day).UnixMilli()
		testkit.Equal(t, "the latest expiry", p.offer()[0].Expires, r.Clock.Now().Add(wire.MaxJobLinkLife+wire.MaxAhead).UnixMilli())
		p.offers[0].Expires = r.Clock.Now().UnixMilli() // cancels it
		p.offer()
		p.wantRefusal(r.startJob("", time.Hour), relay.Conflict, wire.CodeLinkExpired)
		r.Clock.Advance(wire.PairSlotRetention)
		p.wantRefusal(r.startJob("", time.Hour), relay.NotFound, wire.CodeLinkUnknown)
	})
}

func TestPoolsServeOnlyJobs(t *testing.T) {
	onPool(t, 1, func(t *testing.T, r *rig, p *pool) {
		plain := wire.PairSlot{ID: slotID(1), Expires: p.offers[0].Expires}
		p.offers = append(p.offers, plain)
		p.offer()
		job, host, deadline := r.startJob("", time.Hour), r.Enrol("laptop"), r.Clock.Now().Add(time.Hour)
		for _, tt := range []struct {
			name string
			from *wiretest.Host
			id   string
			q    wire.PairRequest
			kind relay.Kind
			code string
		}{
			{"a host in the pool", host, p.link.SlotID(), p.link.Request(host.Name, host.Pub()), relay.NotFound, wire.CodeLinkUnknown},
			{"a host in its slot", host, p.offers[0].ID, p.link.Request(host.Name, host.Pub()), relay.NotFound, wire.CodeLinkUnknown},
			{"a host with a deadline", host, p.link.SlotID(), p.link.JobRequest(host.Pub(), deadline), relay.BadRequest, "BAD_PAIRING"},
			{"a job without one", job, plain.ID, p.link.Request(job.Name, job.Pub()), relay.BadRequest, "BAD_PAIRING"},
			{"a job in a plain slot", job, plain.ID, p.requestOf(job), relay.NotFound, wire.CodeLinkUnknown},
			{"another job's request", r.startJob("", time.Hour), p.link.SlotID(), p.requestOf(job), relay.BadRequest, "BAD_PAIRING"},
		} {
			_, err := r.Relay.RequestPairing(t.Context(), r.caller(tt.from), p.link.HostKey, tt.id, tt.q)
			refused(t, tt.name, err, tt.kind, tt.code)
		}
		p.wantRequests(nil, nil)
	})
}

func TestPoolFollowsItsHostsRotation(t *testing.T) {
	onPool(t, 1, func(t *testing.T, r *rig, p *pool) {
		p.owner = r.rotated(p.owner)
		p.offer()
		job := r.startJob("", time.Hour)
		p.wantResult(job, "")
		p.wantRequests(job)
		testkit.Equal(t, "has a tag", p.tag() != "", true)
		r.revoke(p.owner)
		p.wantRefusal(job, relay.NotFound, wire.CodeLinkUnknown)
	})
}

func TestPoolDoesNotUseItsHostsPushRate(t *testing.T) {
	t.Parallel()
	r := newRig(t, limits(func(l *relay.Limits) { l.PushesPerMinute = 2 }))
	p := r.newPool(1)
	p.reply(0, r.startJob("", time.Hour), wire.PairAccepted)
	p.offer() // changes nothing
	p.offers[0].Reply = wire.PairReply{}
	_, err := r.Relay.OfferPairings(t.Context(), r.caller(p.owner), p.offers)
	refused(t, "the third change", err, relay.TooMany, "RATE")
	r.pushed(p.owner, relaytest.Mail(p.owner, p.owner), "accepted")
}

func TestJobsRequestWakesAPoll(t *testing.T) {
	t.Parallel()
	bubble(t, "one relay", func(t *testing.T) {
		r := newRig(t)
		p := r.newPool(2)
		p.owner = r.rotated(p.owner)
		p.offer()
		first, second := r.startJob("", time.Hour), r.startJob("", time.Hour)
		watch := func(tag string) *poll {
			return r.poll(t.Context(), p.owner, relay.PullQuery{WatchJobs: true, JobsTag: tag})
		}
		tagOf := func(what string, waiting *poll, after time.Duration) string {
			page, err := waiting.wantResult(what, after)
			testkit.Succeeds(t, what, err)
			return page.JobsTag
		}
		watching, other := watch("none"), r.poll(t.Context(), p.owner, relay.PullQuery{})
		watching.wantWaiting("without a request")
		p.wantResult(first, "")
		tag := tagOf("a request", watching, 0)
		testkit.Equal(t, "an outdated tag", tagOf("an outdated tag", watch("none"), 0), tag)
		testkit.Equal(t, "a poll that does not watch", tagOf("a poll that does not watch", other, wait), "")

		watching = watch(tag)
		p.wantResult(first, "")
		testkit.Equal(t, "a repeated request", tagOf("a repeated request", watching, wait), tag)
		watching = watch(tag)
		p.wantResult(second, "")
		testkit.Equal(t, "another request changes the tag", tagOf("another request", watching, 0) != tag, true)
	})
}

func TestJobsRequestWakesAPollOnAnotherReplica(t *testing.T) {
	a, b := twoReplicas(t)
	p, job := a.newPool(1), b.startJob("", time.Hour)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	request := sync.OnceFunc(func() {
		_, err := p.request(b, job)
		testkit.Succeeds(t, "request", err)
	})
	page, err := relaytest.PullAndReport(ctx, a.Relay, a.caller(p.owner), relay.PullQuery{Wait: time.Hour, WatchJobs: true, JobsTag: "none"}, request)
	if err != nil || page.JobsTag == "" {
		t.Errorf("got the tag %q, %v; want the poll to report the request", page.JobsTag, err)
	}
}
