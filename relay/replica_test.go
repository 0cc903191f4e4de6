package relay_test

//test:file core

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestReplicasWakeEachOther(t *testing.T) {
	c := newCluster(t)
	a, b, ctx := c.start(withAccounts), c.start(withAccounts), t.Context()
	detached := relay.Detached(c.open().Options)

	alpha, beta := a.Enrol("alpha"), a.Enrol("beta")
	result, it := b.startPoll(beta), relaytest.Mail(alpha, beta)
	a.pushed(alpha, it, "accepted")
	testkit.Equal(t, "mail", seqs(testkit.Must(result()).Items), "1:"+it.ID)

	result = b.startPoll(alpha)
	epoch := testkit.Must(a.Relay.RotateEpoch(ctx, "ann", "a test"))
	testkit.Equal(t, "epoch", testkit.Must(result()).Epoch, epoch)

	for account, tt := range map[string]struct {
		end  func(h *wiretest.Host)
		code string
	}{
		"revoke":   {a.revoke, ""},
		"detached": {func(h *wiretest.Host) { testkit.Must(detached.RevokeHost(ctx, h.Pub(), operator)) }, ""},
		"rotate":   {func(h *wiretest.Host) { a.rotated(h) }, ""},
		"forget":   {func(h *wiretest.Host) { a.forget(h) }, ""},
		"block":    {func(h *wiretest.Host) { testkit.Must(a.Relay.Block(ctx, h.Pub(), time.Time{}, operator)) }, "DENIED"},
		"account":  {func(*wiretest.Host) { testkit.Must(a.Relay.BlockAccount(ctx, "account", operator)) }, "DENIED"},
		"purge":    {func(*wiretest.Host) { testkit.Must(a.Relay.StartPurge(ctx, "purge", operator)) }, "DENIED"},
	} {
		h := a.Enrol(account, account)
		result := b.startPoll(h) // this also caches the caller
		tt.end(h)
		_, err := b.authenticate(h)
		refused(t, account+": the next request", err, relay.Unauthorized, tt.code)
		_, err = result()
		refused(t, account+": the long poll", err, relay.Unauthorized, tt.code)
	}
}

// MailCandidates may still return a revoked host, so each request must check its caller again.
func TestReplicasRefuseARevokedCaller(t *testing.T) {
	a, b := twoReplicas(t)
	alpha, beta := a.Enrol("alpha"), a.Enrol("beta")
	caller, epoch := b.caller(alpha), b.pull(alpha, relay.PullQuery{}).Epoch
	a.revoke(alpha)
	_, signed := b.authenticate(alpha)
	_, push := b.Relay.Push(t.Context(), caller, []wire.PushItem{relaytest.Mail(alpha, beta)})
	_, pull := relaytest.Pull(t.Context(), b.Relay, caller, relay.PullQuery{})
	_, ack := b.Relay.Ack(t.Context(), caller, epoch, 0)
	for name, err := range map[string]error{"signed request": signed, "push": push, "pull": pull, "ack": ack} {
		if e, ok := errors.AsType[*relay.Error](err); !ok || e.Kind != relay.Unauthorized {
			t.Errorf("%s: got %v; want Unauthorized", name, err)
		}
	}
}

func TestReplicasFollowAClosedChainGap(t *testing.T) {
	a, b := twoReplicas(t)
	early, retired, peer := a.Enrol("alpha"), a.Enrol("alpha"), a.Enrol("beta")
	current := a.Enrol("alpha")
	testkit.Must(a.Relay.Rotate(t.Context(), chain(retired, current)[0]))
	b.pushed(peer, relaytest.Mail(peer, early), "accepted")
	stale, result := b.caller(early), b.startPoll(current)

	a.publishChain(early, retired, current)
	b.wantChain(early, retired, current)
	testkit.Equal(t, "items for the current key", len(testkit.Must(result()).Items), 1)
	_, err := relaytest.Pull(t.Context(), b.Relay, stale, relay.PullQuery{})
	if e, ok := errors.AsType[*relay.Error](err); !ok || e.Kind != relay.Unauthorized {
		t.Errorf("pull with the early key: got %v; want Unauthorized", err)
	}
}

func TestReplicasShareMaintenanceMode(t *testing.T) {
	a, b := twoReplicas(t)
	alpha, beta := a.Enrol("alpha"), a.Enrol("beta")
	b.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	_, _, err := a.Relay.SetMaintenance(t.Context(), true, operator)
	testkit.Succeeds(t, "turn on", err)
	_, err = b.Relay.Push(t.Context(), b.caller(alpha), []wire.PushItem{relaytest.Mail(alpha, beta)})
	refused(t, "push", err, relay.Unavailable, "MAINTENANCE")
	_, _, err = a.Relay.SetMaintenance(t.Context(), false, operator)
	testkit.Succeeds(t, "turn off", err)
	b.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
}

func TestReplicasRotateAStaleEpochOnce(t *testing.T) {
	c := newCluster(t)
	a := c.start()
	a.ageHeartbeat(time.Hour)
	starting := []*rig{c.open(), c.open()}
	var wg sync.WaitGroup
	for _, r := range starting {
		wg.Go(r.StartRelay)
	}
	wg.Wait()
	testkit.Equal(t, "rotations after concurrent starts", len(a.log("rotate-epoch")), 1)

	result := starting[0].startPoll(a.Enrol("alpha"))
	a.ageHeartbeat(time.Hour)
	beatAll(a, starting[0], starting[1])
	testkit.Equal(t, "rotations after a restore under running replicas", len(a.log("rotate-epoch")), 2)
	testkit.Equal(t, "epoch of the long poll", testkit.Must(result()).Epoch, a.Epoch())
}

//test:slow
func TestReplicasRotateTheEpochAfterAFailover(t *testing.T) {
	t.Parallel()
	primary := postgrestest.Start(t)
	_, url, err := primary.OwnedDatabase(t.Context())
	testkit.Succeeds(t, "create a database", err)
	network := primary.Forward(t)
	c := cluster{t, network.Via(url), testkit.Must(wire.GenerateKey()), time.Now()}
	a, b := c.start(), c.start()
	alpha, beta := a.Enrol("alpha"), a.Enrol("beta")
	standby := primary.StartStandby(t)
	standby.Lag(t)
	lost, before := relaytest.Mail(alpha, beta), a.Epoch()
	a.pushed(alpha, lost, "accepted")
	standby.Promote(t)
	network.Switch(standby.Server)

	for _, r := range []*rig{a, b} {
		testkit.WaitUntil(t, "the replica serves again", func() bool {
			in, err := r.Relay.Info(t.Context(), nil)
			if err != nil {
				refused(t, "info during the failover", err, relay.Unavailable, relay.CodeStoreUnavailable)
				return false
			}
			testkit.Equal(t, "the first epoch served is new", in.Epoch != before, true)
			return true
		})
	}
	log := a.log("rotate-epoch")
	testkit.Equal(t, "rotations", len(log), 1)
	testkit.Contains(t, "log entry", string(log[0].Receipt), `"actor":"database"`)
	b.pushed(alpha, lost, "accepted")
}

func TestReplicaWithAWrongClock(t *testing.T) {
	c := newCluster(t)
	a := c.start()
	alpha, beta := a.Enrol("alpha"), a.Enrol("beta")
	a.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
	testkit.Must(a.Relay.Block(t.Context(), alpha.Pub(), a.Clock.Now().Add(time.Hour), operator))
	epoch := a.Epoch()

	b := c.start(func(s *setup) { s.Now = func() time.Time { return time.Now().Add(400 * day) } })
	beatAll(b, a, b)
	testkit.Equal(t, "expired", b.sweep().Expired, relay.ExpiredCounts{})
	testkit.Equal(t, "expired when confirmed", testkit.Must(b.Relay.SweepConfirmed(t.Context())).Expired, relay.ExpiredCounts{})
	testkit.Equal(t, "denials pruned", testkit.Must(b.Relay.PruneDenials(t.Context())), 0)
	testkit.Equal(t, "epoch", a.Epoch(), epoch)
	testkit.Equal(t, "heartbeat is on the database's clock", a.status().Heartbeat.Before(time.Now().Add(day)), true)
	testkit.Contains(t, "problems", strings.Join(b.status().Problems, "; "), "clock differs from the database's")
	testkit.Equal(t, "the finding", b.Relay.Findings(b.status())[0].Kind, relay.FindingClockWrong)
	testkit.Equal(t, "ready", b.Relay.Ready(), true)
}

func TestReplicasHoldASweepAfterTheDatabaseClockJumps(t *testing.T) {
	a, b := twoReplicas(t, func(s *setup) { s.StoreNow = testkit.NewClock(time.Now().Add(-41 * day)).Now })
	testkit.Must(a.Relay.SweepConfirmed(t.Context())) // the start on an old store counted as a jump
	a.Clock.Advance(-40 * day)
	a.queueMail(a.Enrol("alpha"), a.Enrol("beta"), 101, 0)
	a.ageHeartbeat(40 * day)
	a.Clock.Advance(40 * day)

	until := a.wantHeldSweep().Until // no heartbeat has noticed the jump yet
	testkit.Equal(t, "held on the other replica until", b.wantHeldSweep().Until, until)
	testkit.Equal(t, "expired", testkit.Must(b.Relay.SweepConfirmed(t.Context())).Expired.Envelopes, 101)
	testkit.Equal(t, "clock status", a.status().Clock, nil)
}

func TestReplicasShareChallenges(t *testing.T) {
	c := newCluster(t)
	a, b := c.start(), c.start()
	expiring := c.start(func(s *setup) { s.ChallengeLife = 5 * time.Millisecond })
	alpha, beta, gamma := wiretest.NewHost("alpha"), wiretest.NewHost("beta"), wiretest.NewHost("gamma")
	issue := func(r *rig, h *wiretest.Host) string {
		return testkit.Must(r.Relay.Challenge(t.Context(), h.Name, h.Pub().String()))
	}

	expired := issue(expiring, gamma)
	time.Sleep(10 * time.Millisecond) // the database's clock cannot be injected
	refused(t, "an expired challenge", expiring.SubmitChallenge(gamma, expired, ""), relay.Unauthorized, "BAD_CHALLENGE")
	b.Clock.Advance(time.Hour) // only the database's clock counts
	current := issue(b, alpha)
	testkit.Equal(t, "length", len(current), 32)
	refused(t, "another key's challenge", a.SubmitChallenge(beta, current, ""), relay.Unauthorized, "BAD_CHALLENGE")

	results := make(chan error)
	for _, r := range []*rig{a, b} {
		go func() { results <- r.SubmitChallenge(alpha, current, "") }()
	}
	first, second := <-results, <-results
	if first != nil {
		first, second = second, first
	}
	testkit.Succeeds(t, "one use", first)
	refused(t, "the other use", second, relay.Unauthorized, "BAD_CHALLENGE")
	testkit.Succeeds(t, "enrol through another replica", b.SubmitChallenge(gamma, issue(a, gamma), ""))

	testkit.Succeeds(t, "enrol again at once", b.SubmitChallenge(alpha, issue(a, alpha), ""))
	a.forget(alpha)
	refused(t, "a replay after the host was forgotten", a.SubmitChallenge(alpha, current, ""), relay.Unauthorized, "BAD_CHALLENGE")
	earlier := issue(a, beta)
	testkit.Must(a.Relay.RotateEpoch(t.Context(), "operator", "a restore"))
	refused(t, "a challenge of an earlier epoch", b.SubmitChallenge(beta, earlier, ""), relay.Unauthorized, "BAD_CHALLENGE")
}

func TestChallengeOutlastsItsWindow(t *testing.T) {
	r, alpha := newCluster(t).open(), wiretest.NewHost("alpha")
	// A challenge lasts five windows of the database's clock. Choose a long one that ends soon.
	now, window := time.Now(), 20*time.Second
	for now.Truncate(window).Add(window).Sub(now).Truncate(500*time.Millisecond) != time.Second {
		window += time.Millisecond
	}
	r.ChallengeLife = 5 * window
	r.StartRelay()
	issue := func() string { return testkit.Must(r.Relay.Challenge(t.Context(), alpha.Name, alpha.Pub().String())) }
	used := issue()
	testkit.Succeeds(t, "enrol", r.SubmitChallenge(alpha, used, ""))
	open := issue()
	for issue() == open {
		time.Sleep(50 * time.Millisecond)
	}
	refused(t, "the used one", r.SubmitChallenge(alpha, used, ""), relay.Unauthorized, "BAD_CHALLENGE")
	testkit.Succeeds(t, "the open one", r.SubmitChallenge(alpha, open, ""))
}

func TestReplicasSharePendingHosts(t *testing.T) {
	a, b := twoReplicas(t, withApproval)
	alpha, beta := wiretest.NewHost("alpha"), wiretest.NewHost("beta")
	a.wantRefusedJoin(alpha, "", wire.ReasonPending)
	b.wantRefusedJoin(beta, "", wire.ReasonPending)
	b.wantRefusedJoin(alpha, "", wire.ReasonPending)
	testkit.Equal(t, "pending on one", len(a.pendingHosts()), 2)
	testkit.Equal(t, "pending on the other", len(b.pendingHosts()), 2)

	testkit.Equal(t, "name", testkit.Must(a.Relay.Approve(t.Context(), []wire.PublicKey{beta.Pub()}, nil, operator))[0].Name, "beta")
	testkit.Succeeds(t, "enrol after approval", b.join(beta, "", ""))
	_, token, err := a.Relay.CreateInvite(t.Context(), 1, time.Hour, operator)
	testkit.Succeeds(t, "invite", err)
	testkit.Succeeds(t, "enrol with the invite", b.join(alpha, "", token))
	testkit.Equal(t, "forget", a.forget(alpha)+a.forget(beta), "")
	beatAll(a, b)
	testkit.Equal(t, "pending after they were admitted and forgotten", len(a.pendingHosts()), 0)

	const flood = 35 // more than a replica saves in a minute
	for range flood {
		a.wantRefusedJoin(wiretest.NewHost("flood"), token, wire.ReasonBadInvite)
	}
	testkit.Equal(t, "writes are limited", len(b.pendingHosts()) < flood, true)
	a.Clock.Advance(relay.HeartbeatInterval * 2)
	beatAll(a)
	testkit.Equal(t, "pending after a heartbeat", len(b.pendingHosts()), flood)
}

func TestReplicasShareLastSeenTimes(t *testing.T) {
	a, b := twoReplicas(t)
	alpha := a.Enrol("alpha")
	a.caller(alpha)
	first := a.Clock.Now()
	beatAll(a)
	a.Clock.Advance(50 * time.Minute)
	a.caller(alpha)
	beatAll(a)
	b.View(func(v store.Reader) error {
		e := testkit.Must(v.Enrolment(alpha.Pub()))
		testkit.Equal(t, "last seen", testkit.Must(b.Relay.LastSeen(v, e.Key)), first)
		testkit.Equal(t, "idle since before its last request", testkit.Must(b.Relay.IdleSince(v, e, first.Add(40*time.Minute))), false)
		testkit.Equal(t, "idle since later", testkit.Must(b.Relay.IdleSince(v, e, first.Add(2*time.Hour))), true)
		return nil
	})
}
