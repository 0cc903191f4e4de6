package host

import (
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// whileRunning returns a wait during which the hosts run a few rounds, and which then times out.
func whileRunning(hosts ...*testHost) Wait {
	round := func() {
		hosts[0].w.clock.Advance(time.Second)
		for _, h := range hosts {
			h.tick()
		}
	}
	return afterEachCheck(hosts[0], round, round, round)
}

func (h *testHost) queries() int {
	return h.queryValue[int]("SELECT count(*) FROM facts WHERE name GLOB '*query *'")
}

// stop stops tasks while the other hosts run, and returns the hosts and outcomes.
func (h *testHost) stop(ids []string, others ...*testHost) string {
	h.w.t.Helper()
	var outcomes []string
	for _, s := range testkit.Must(h.View().StopTasks(h.w.t.Context(), ids, whileRunning(append([]*testHost{h}, others...)...))) {
		outcomes = append(outcomes, s.Host+" "+s.Outcome)
	}
	return strings.Join(outcomes, ", ")
}

// receiveControl applies control mail as if the peer from had sent it.
func (h *testHost) receiveControl(from, kind, body string) {
	h.w.t.Helper()
	testkit.NoError(h.w.t, h.db.Write(h.w.t.Context(), func(t *hostdb.Tx) error {
		return h.applyControl(t, testkit.Must(hostdb.FindPeer(t, from)), kind, []byte(body))
	}))
}

func TestPeerListsItsMailboxes(t *testing.T) {
	for name, connect := range map[string]func(*world) (alpha, beta *testHost){
		"through the relay":        relayOnlyPair,
		"after the LAN has failed": (*world).enrolledPair,
		"on the LAN without a relay": func(w *world) (alpha, beta *testHost) {
			w.relay.Stop()
			return w.pairedHosts(true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			alpha, beta := connect(newWorld(t))
			ctx := t.Context()
			testkit.NoError(t, beta.AddMailbox(ctx, "tester", []string{"qa", "lint"}))
			beta.sendLocal("owner", "mistyped", Draft{})
			before := beta.queryValue[int]("SELECT count(*) FROM messages")
			got := testkit.Must(alpha.View().PeerMailboxes(ctx, "BETA", whileRunning(alpha, beta)))
			testkit.Equal(t, "listing", fmt.Sprint(got), "{beta [{owner []} {tester [qa lint]}] 0}")
			testkit.Equal(t, "messages on the peer", beta.queryValue[int]("SELECT count(*) FROM messages"), before)

			testkit.NoError(t, beta.SetListsMailboxes(ctx, false))
			_, err := alpha.View().PeerMailboxes(ctx, "beta", whileRunning(alpha, beta))
			testkit.ErrorIs(t, "with the listing off", err, ErrDeclined)
			testkit.Equal(t, "stored queries", alpha.queries()+beta.queries(), 0)
		})
	}
}

func TestListingIsBounded(t *testing.T) {
	alpha, beta := relayOnlyPair(newWorld(t))
	var roles []string
	for i := range 2 * maxListedRoles {
		roles = append(roles, fmt.Sprintf("%040d", i))
	}
	testkit.NoError(t, beta.db.Write(t.Context(), func(tx *hostdb.Tx) error {
		for i := range 2 * maxListedMailboxes {
			testkit.NoError(t, hostdb.AddMailbox(tx, roles[i], roles[:3]))
		}
		return hostdb.AddMailbox(tx, roles[0], roles)
	}))
	got := testkit.Must(alpha.View().PeerMailboxes(t.Context(), "beta", whileRunning(alpha, beta)))
	testkit.Equal(t, "listed", len(got.Mailboxes), maxListedRoles/3)
	testkit.Equal(t, "listed and omitted", len(got.Mailboxes)+got.Omitted, 2*maxListedMailboxes+1)
}

func TestSilenceIsExplained(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	_, err := alpha.View().PeerMailboxes(t.Context(), "beta", whileRunning(alpha))
	testkit.ErrorIs(t, "a silent peer", err, ErrNoResponse)
	testkit.Contains(t, "a silent peer", err.Error(), "offline, or run a program that ignores this request, such as AgentMBX 0.5.x")
	runRounds(beta, alpha) // the late response is dropped
	alpha.wantHealthy()

	w.relay.Stop()
	_, err = alpha.View().PeerMailboxes(t.Context(), "beta", whileRunning(alpha))
	testkit.Contains(t, "without the relay", fmt.Sprint(err), "was not sent: ")
	testkit.Equal(t, "stored queries", alpha.queries()+beta.queries(), 0)

	gamma, delta := w.host("gamma"), w.host("delta")
	gamma.opts.RelayURL = ""
	gamma.reopen()
	pair(gamma, delta, true)
	_, err = gamma.View().PeerMailboxes(t.Context(), "delta", whileRunning(gamma))
	testkit.Contains(t, "on the LAN without a daemon", fmt.Sprint(err), "run agentmbx daemon here")
}

func TestRequestSurvivesRotations(t *testing.T) {
	alpha, beta := relayOnlyPair(newWorld(t))
	for _, h := range []*testHost{alpha, beta} {
		testkit.Must(h.RotateKey(t.Context()))
		runRounds(alpha, beta)
		testkit.Must(alpha.View().PeerMailboxes(t.Context(), "beta", whileRunning(alpha, beta)))
	}
}

func TestStopTellsWhetherTheTaskHadFinished(t *testing.T) {
	alpha, beta := relayOnlyPair(newWorld(t))
	ctx, reviewer := t.Context(), beta.Agent("reviewer")
	running, answered, pruned := alpha.send(beta, "running"), alpha.send(beta, "answered"), alpha.send(beta, "pruned")
	runRounds(alpha, beta)
	testkit.Must(reviewer.Next(ctx, NextQuery{Thread: running}))
	testkit.Must(reviewer.Reply(ctx, answered, Draft{}, false))
	testkit.Must(reviewer.Ack(ctx, pruned, "", ""))
	beta.prune(-time.Second)
	unsent := alpha.send(beta, "unsent")
	alpha.sql("UPDATE peers SET addr = ''")
	tasks := []string{running, answered, pruned, unsent}
	for _, attempt := range []string{"first", "repeated"} {
		testkit.Equal(t, attempt+" outcomes", alpha.stop(tasks, beta), "beta stopped, beta finished, beta finished, beta not-delivered")
	}
	runRounds(alpha, beta)
	testkit.Equal(t, "outcome from the receipts alone", alpha.stop(tasks[:1]), "beta stopped")
	testkit.Equal(t, "requests to the worker", testkit.Must(reviewer.StopRequests(ctx, running)), 1)
	testkit.Equal(t, "the worker's own reply is dropped", testkit.Must(reviewer.Reply(ctx, running, Draft{}, true)).Repeated, true)
	thread := testkit.Must(alpha.View().Thread(ctx, running, "", 10)).Messages
	testkit.Equal(t, "one failed reply", len(thread) == 2 && thread[1].Failed, true)
	testkit.Equal(t, "copies of the unsent task", beta.copiesOf(unsent), 0)
}

func TestStopAfterAnEarlyReply(t *testing.T) {
	for name, c := range map[string]struct {
		hasWorker, acked bool
		outcome          string
		stopRequests     int
	}{
		"with a worker":    {hasWorker: true, outcome: OutcomeStopped, stopRequests: 1},
		"without a worker": {outcome: OutcomeFinished},
		"acked":            {hasWorker: true, acked: true, outcome: OutcomeFinished},
	} {
		t.Run(name, func(t *testing.T) {
			alpha, beta := relayOnlyPair(newWorld(t))
			beta.opts.CanInterrupt = func(string, string) (bool, error) { return c.hasWorker, nil }
			beta.reopen()
			ctx, reviewer, task := t.Context(), beta.Agent("reviewer"), alpha.send(beta, "task")
			runRounds(alpha, beta)
			testkit.Must(reviewer.Next(ctx, NextQuery{}))
			testkit.Must(reviewer.Reply(ctx, task, Draft{Body: "On it."}, c.acked))
			for _, attempt := range []string{"first", "repeated"} {
				got := testkit.Must(alpha.View().StopTasks(ctx, []string{task}, whileRunning(alpha, beta)))[0]
				testkit.Equal(t, attempt+" outcome", got.Outcome+got.Problem, c.outcome)
				runRounds(alpha, beta)
			}
			testkit.Equal(t, "requests to the worker", testkit.Must(reviewer.StopRequests(ctx, task)), c.stopRequests)
			testkit.Equal(t, "the task and its replies", len(testkit.Must(alpha.View().Thread(ctx, task, "", 10)).Messages), 2)
		})
	}
}

func TestStopReportsOnlyAnAgentThatItCannotInterrupt(t *testing.T) {
	for name, c := range map[string]struct {
		leased, postponed, expired, released, hasWorker bool
		checkErr                                        error
		wantProblem                                     bool
	}{
		"not taken":            {},
		"leased":               {leased: true, wantProblem: true},
		"with a worker":        {leased: true, hasWorker: true},
		"waiting for a retry":  {leased: true, postponed: true},
		"after its lease":      {leased: true, expired: true, wantProblem: true},
		"given back":           {leased: true, released: true},
		"after a failed check": {leased: true, checkErr: fs.ErrPermission, wantProblem: true},
	} {
		t.Run(name, func(t *testing.T) {
			alpha, beta := relayOnlyPair(newWorld(t))
			beta.opts.CanInterrupt = func(string, string) (bool, error) { return c.hasWorker, c.checkErr }
			beta.reopen()
			ctx, reviewer := t.Context(), beta.Agent("reviewer")
			untouched, task := alpha.send(beta, "untouched"), alpha.send(beta, "task")
			runRounds(alpha, beta)
			if c.leased {
				testkit.Must(reviewer.Next(ctx, NextQuery{Thread: task}))
			}
			if c.postponed {
				testkit.Must(reviewer.Postpone(ctx, task, time.Hour))
			}
			if c.released {
				testkit.NoError(t, reviewer.SetLease(ctx, task, 0))
			}
			if c.expired {
				alpha.w.clock.Advance(DefaultLease)
			}
			check := func(source string, running ...*testHost) {
				got := testkit.Must(alpha.View().StopTasks(ctx, []string{untouched, task}, whileRunning(running...)))
				for i, wantProblem := range []bool{false, c.wantProblem} {
					testkit.Equal(t, "outcome from "+source, got[i].Outcome, OutcomeStopped)
					testkit.Equal(t, "a problem from "+source, got[i].Problem != "", wantProblem)
					testkit.NoError(t, got[i].Err)
				}
			}
			check("the response", alpha, beta)
			runRounds(alpha, beta)
			check("the receipts", alpha)
			alpha.sql("DELETE FROM confirmations")
			check("a repeated request", alpha, beta)
		})
	}
}

func TestOfflineHostStopsTheTaskWhenItReturns(t *testing.T) {
	alpha, beta := relayOnlyPair(newWorld(t))
	task := alpha.send(beta, "task")
	alpha.tick()
	testkit.Equal(t, "outcome", alpha.stop([]string{task}), "beta unknown")
	beta.w.clock.Advance(24 * time.Hour)
	beta.tick()
	testkit.Equal(t, "offered to a worker", nextID(t, beta.Agent("reviewer"), NextQuery{Thread: task}), "")
	runRounds(alpha, beta)
	route := alpha.firstRoute(task)
	testkit.Equal(t, "route", route.State+route.Stopped, "confirmed")
	testkit.Equal(t, "later outcome", alpha.stop([]string{task}), "beta stopped")
}

func TestStopIsSentAgainIfARestoreBringsBackOnlyTheTask(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	task := alpha.send(beta, "task")
	alpha.tick()
	restore := w.relay.snapshot()
	testkit.Equal(t, "outcome", alpha.stop([]string{task}), "beta unknown")
	testkit.Equal(t, "rows that each check reads", alpha.queryValue[int]("SELECT count(*) FROM facts WHERE name GLOB 'query *'"), 0)
	restore()
	w.relay.newEpoch()
	runRounds(alpha)
	testkit.Equal(t, "kept requests", alpha.queries(), 1)
	beta.tick()
	testkit.Equal(t, "did", testkit.Must(beta.Read(t.Context(), "reviewer", task)).Did, hostdb.StoppedBySender)
	runRounds(alpha, beta)
	testkit.Equal(t, "stored queries", alpha.queries()+beta.queries(), 0)
}

func TestReplyCannotBeStopped(t *testing.T) {
	alpha, beta := relayOnlyPair(newWorld(t))
	reply := testkit.Must(alpha.Send(t.Context(), Draft{To: []string{"reviewer@beta"}, Subject: "s", Kind: "reply"})).ID
	runRounds(alpha, beta)
	_, err := alpha.View().StopTasks(t.Context(), []string{reply}, Wait{})
	testkit.ErrorIs(t, "on its sender's host", err, ErrBadMail)
	beta.receiveControl("alpha", controlRequest, fmt.Sprintf(`{"id":%q,"type":"stop","tasks":[%[1]q]}`, reply))
	testkit.Equal(t, "offered", nextID(t, beta.Agent("reviewer"), NextQuery{Thread: reply}), reply)
}

func TestTaskThatItsStopHasOvertakenIsNotDelivered(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(true)
	beta.tick()
	task := alpha.send(beta, "task")
	alpha.lanFailedTwice()
	testkit.Equal(t, "accepted by the relay", alpha.tick().Relay.Accepted, 1)
	w.relay.Stop()
	beta.receiveControl("alpha", controlRequest, fmt.Sprintf(`{"id":%q,"type":"stop","tasks":[%[1]q]}`, task)) // an earlier attempt
	testkit.Equal(t, "outcome", alpha.stop([]string{task}, beta), "beta not-delivered")
	_, err := alpha.Agent("builder").WaitForReply(t.Context(), task, afterEachCheck(alpha))
	testkit.ErrorIs(t, "a wait for the reply", err, ErrUnanswerable)
	w.relay.Start()
	runRounds(beta, alpha)
	testkit.Equal(t, "copies", beta.copiesOf(task), 0)
	testkit.Equal(t, "items at the relay", w.relay.queued(beta), 0)
}

func TestStopReachesEveryHostOfARole(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	gamma := w.host("gamma")
	pair(alpha, gamma, true)
	for _, h := range []*testHost{alpha, beta} {
		testkit.NoError(t, h.AddMailbox(t.Context(), "tester", []string{"qa"}))
	}
	runRounds(gamma, alpha)
	task := alpha.sendBytes(1, "role:qa").ID
	runRounds(alpha, beta, gamma)
	_, err := alpha.Agent("tester").StopTasks(t.Context(), []string{task}, Wait{})
	testkit.ErrorIs(t, "another mailbox's attempt", err, ErrNoMessage)
	testkit.Equal(t, "outcomes", alpha.stop([]string{task, task}, beta, gamma), "alpha stopped, beta stopped, gamma not-delivered")
}

func TestOnlyItsOwnHostStopsATask(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	pair(beta, w.host("gamma"), true)
	task, local := alpha.send(beta, "task"), beta.sendLocal("owner", "reviewer", Draft{})
	early := alpha.sendBytes(1, "reviewer@beta").ID
	request := fmt.Sprintf(`{"id":%q,"type":"stop","tasks":[%q,%q,%q]}`, wire.NewID(w.clock.Now()), task, local, early)
	beta.receiveControl("gamma", controlRequest, request) // before the tasks arrive
	runRounds(alpha, beta)
	beta.receiveControl("gamma", controlRequest, request)

	testkit.Must(beta.Remove(t.Context(), "alpha"))
	w.clock.Advance(time.Second)
	beta.pin(w.host("other"), deadAddr)
	beta.sql("UPDATE peers SET fold = 'alpha', name = 'alpha' WHERE fold = 'other'") // another machine has the name
	beta.receiveControl("alpha", controlRequest, request)
	for _, id := range []string{task, local, early} {
		testkit.Equal(t, "state", testkit.Must(beta.Read(t.Context(), "reviewer", id)).State, StateRead)
	}
}

func TestOnlyTheAskedHostResponds(t *testing.T) {
	w := newWorld(t)
	alpha, _ := relayOnlyPair(w)
	pair(alpha, w.host("gamma"), true)
	respond := func(from, content string) error {
		_, err := alpha.View().PeerMailboxes(t.Context(), "beta", afterEachCheck(alpha, func() {
			id := alpha.queryValue[string]("SELECT value ->> 'id' FROM facts WHERE name GLOB 'query *'")
			alpha.receiveControl(from, controlResponse, fmt.Sprintf(`{"id":%q,%s}`, id, content))
		}))
		return err
	}
	testkit.NoError(t, respond("beta", `"mailboxes":[{"name":"owner"}],"later":true`))
	testkit.ErrorIs(t, "from another host", respond("gamma", `"mailboxes":[]`), ErrNoResponse)
	testkit.ErrorIs(t, "too large", respond("beta", `"later":"`+strings.Repeat("x", maxQueryBody)+`"`), ErrNoResponse)
	testkit.ErrorIs(t, "not supported", respond("beta", `"refusal":"unsupported"`), ErrDeclined)
	for _, content := range []string{`"mailboxes":[{"name":"\u001b[2J"}]`, `"mailboxes":[{"name":"owner","roles":["a b"]}]`, `"mailboxes":7`} {
		testkit.Contains(t, content, fmt.Sprint(respond("beta", content)), "malformed")
	}
}

func TestLargeResponsesAreLimitedByTheirSize(t *testing.T) {
	w := newWorld(t)
	_, beta := relayOnlyPair(w)
	testkit.NoError(t, beta.db.Write(t.Context(), func(tx *hostdb.Tx) error {
		for i := range maxListedMailboxes {
			testkit.NoError(t, hostdb.AddMailbox(tx, fmt.Sprintf("%040d", i), nil))
		}
		return nil
	}))
	for range 150 {
		beta.receiveControl("alpha", controlRequest, fmt.Sprintf(`{"id":%q,"type":"mailboxes"}`, wire.NewID(w.clock.Now())))
	}
	size := beta.queryValue[int]("SELECT sum(length(value)) FROM facts WHERE name GLOB 'query *'")
	if size < maxResponseBytes || size > maxResponseBytes+maxQueryBody {
		t.Errorf("got %d bytes of responses; want just over %d", size, maxResponseBytes)
	}
}

func TestResponsesAreLimitedAndExpire(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	request := func() {
		beta.receiveControl("alpha", controlRequest, fmt.Sprintf(`{"id":%q,"type":"mailboxes"}`, wire.NewID(w.clock.Now())))
	}
	w.relay.Stop()
	for range maxResponses + 10 {
		request()
	}
	beta.tick()
	testkit.Equal(t, "waiting responses", beta.queries(), maxResponses)
	w.clock.Advance(responseLife)
	beta.tick()
	testkit.Equal(t, "after their life", beta.queries(), 0)

	w.relay.Start()
	request()
	testkit.Must(beta.Remove(t.Context(), "alpha"))
	runRounds(beta)
	testkit.Equal(t, "for a removed host", beta.queries()+w.relay.queued(alpha), 0)
}
