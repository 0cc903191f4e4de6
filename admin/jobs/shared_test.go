package jobs

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// group is several runners on one PostgreSQL store, with the clocks of one rig. Their
// claims last longer than a test, unless it expires them.
type group struct {
	*rig
	shared *postgres.Store
	term   int64

	mu       sync.Mutex
	recorded []string // the outcomes passed to Options.Recorded
}

func newGroup(t *testing.T) *group {
	t.Parallel()
	g := &group{rig: &rig{t: t, zone: time.UTC}}
	g.wall.Set(t0)
	g.mono.Set(t0)
	g.shared = pgtest.Open(t, postgres.Options{URL: pgtest.URL(t), Key: wire.PublicKey{1}, Now: g.now})
	return g
}

// join starts a process. The result has no store or clocks of its own.
func (g *group) join(st store.Store, list ...Job) *rig {
	r, err := New(Options{Store: st, Jobs: list, LeaseTime: MaxLeaseTime, Now: g.now, Since: g.sinceBoot,
		Code: func(error) string { return "CODE" },
		Recorded: func(_ store.Tx, run Run, _ error) error {
			g.mu.Lock()
			defer g.mu.Unlock()
			g.recorded = append(g.recorded, run.Outcome)
			return nil
		}})
	testkit.Succeeds(g.t, "new runner", err)
	g.t.Cleanup(func() { testkit.Succeeds(g.t, "close", r.Close()) })
	return &rig{t: g.t, Runner: r}
}

func (g *group) update(fn func(store.Tx) error) {
	g.t.Helper()
	testkit.Succeeds(g.t, "update", g.shared.Update(context.Background(), func(tx store.Tx) error { return fn(tx) }))
}

// elect gives r the next term. The previous leader is not notified.
func (g *group) elect(r *rig, steady bool) (resign func()) {
	g.term++
	g.update(func(tx store.Tx) error {
		return tx.SetLease(store.Lease{Holder: r.holder, Term: g.term, Expires: time.Now().Add(time.Hour)})
	})
	ctx, cancel := context.WithCancel(store.WithTerm(g.t.Context(), g.term))
	var lead sync.WaitGroup
	lead.Go(func() { r.Lead(ctx, func() bool { return steady }) })
	<-r.wake
	return func() { cancel(); lead.Wait() }
}

func (g *group) advance(d time.Duration) {
	g.wall.Advance(d)
	g.mono.Advance(d)
}

func (g *group) expireClaim(id int64) {
	g.update(func(tx store.Tx) error {
		e, err := tx.Entry(entryClaim, claimKey(id))
		e.Expires = time.Now().Add(-time.Hour)
		return errors.Join(err, tx.PutEntry(e))
	})
}

func TestSharedJobsRunOnceAcrossLeaders(t *testing.T) {
	g := newGroup(t)
	daily, minutely, local := &worker{r: g.rig}, &worker{r: g.rig}, &worker{r: g.rig}
	list := []Job{{Name: "backup", Cron: "1 12 * * *", Do: daily.do}, {Name: "sweep", Every: time.Minute, AtStart: true, Do: minutely.do},
		{Name: "beat", Every: time.Minute, EachReplica: true, Do: local.do}}
	a, b := g.join(g.shared, list...), g.join(g.shared, list...)
	for i := range 5 { // the leader changes every 30 seconds
		g.elect([]*rig{a, b}[i%2], true)
		a.poll()
		b.poll()
		g.advance(30 * time.Second)
	}
	testkit.Equal(t, "cron job", daily.times(), "27T12:01")
	testkit.Equal(t, "interval job", minutely.times(), "27T12:00 27T12:01 27T12:02")
	testkit.Equal(t, "job of each replica", local.times(), "27T12:01 27T12:01 27T12:02 27T12:02")
	testkit.Equal(t, "its rows", len(a.list("beat")), 0)
	testkit.Equal(t, "its state", brief(b.stateOf("beat").LastOK), `schedule ok "done"`)
	testkit.Equal(t, "next backup on a follower", b.stateOf("backup").Next, t0.Add(day+time.Minute))

	g.advance(day)
	b.started(Request{Job: "backup", By: "op"})
	a.poll()
	testkit.Equal(t, "a follower's run satisfies the schedule", daily.times(), "28T12:02")
}

func TestSharedRunIsVisibleToPeers(t *testing.T) {
	g := newGroup(t)
	gate := newGate()
	job := Job{Name: "disk", Every: time.Minute, AtStart: true, Do: gate.do}
	leader, follower, command := g.join(g.shared, job), g.join(g.shared, job), g.join(g.shared, job)
	g.elect(leader, true)
	run, err := follower.Start(t.Context(), Request{Job: "disk", By: "op"})
	testkit.Succeeds(t, "start", err)
	task := <-gate.began
	task.Progress("copy", 1, 2)
	testkit.Succeeds(t, "check", task.Check(t.Context()))

	g.advance(time.Hour)
	leader.poll()
	for _, peer := range []*rig{leader, command} {
		_, err := peer.Start(t.Context(), Request{Job: "disk", By: "other"})
		testkit.ErrorIs(t, "a second run", err, store.ErrRunning)
		found, err := peer.Find(t.Context(), run.ID)
		if err != nil || found.Outcome != "" || found.Progress == nil || *found.Progress != (Progress{"copy", 1, 2}) {
			t.Errorf("got %+v, %v; want a run with its progress", found, err)
		}
		s := peer.stateOf("disk")
		testkit.Equal(t, "state", brief(s.Running)+", "+brief(s.Last), `op  "", none`)
		testkit.Equal(t, "list", brief(&peer.list("disk")[0]), `op  ""`)
	}

	task.Result = 42
	gate.free <- errors.New("bad")
	follower.runs.Wait()
	for range 2 { // the second time, a later run has replaced its row
		found, err := command.Find(t.Context(), run.ID)
		testkit.Succeeds(t, "find", err)
		testkit.Equal(t, "result", brief(&found)+" "+string(found.Result)+" "+found.Code, `op failed "bad" 42 CODE`)
		gate.free <- nil
		leader.started(Request{Job: "disk", By: "other"})
	}
}

func TestSharedRunOfDeadLeaderCrashesOnce(t *testing.T) {
	g := newGroup(t)
	gate := newGate()
	job := Job{Name: "backup", Cron: "1 12 * * *", Do: gate.do}
	link := &severable{Store: g.shared}
	a, b := g.join(link, job), g.join(g.shared, job)
	g.elect(a, true)
	g.advance(time.Minute)
	a.startDueJobs(t.Context())
	task := <-gate.began

	resign := g.elect(b, false)
	testkit.ErrorIs(t, "check in an old term", task.Check(store.WithTerm(t.Context(), 1)), store.ErrNotLeader)
	link.setCut(true) // or a would renew its claim
	g.expireClaim(task.ID)
	b.poll()
	testkit.Equal(t, "after a database outage", brief(b.stateOf("backup").Running), `schedule  ""`)
	resign()

	g.elect(b, true)
	b.poll()
	b.poll()
	link.setCut(false)
	testkit.ErrorIs(t, "check after the takeover", task.Check(t.Context()), ErrStopped)
	a.runs.Wait()
	testkit.Equal(t, "runs", a.outcomes("backup"), "crashed")
	testkit.Equal(t, "recorded", len(g.recorded), 1)

	g.advance(5 * time.Minute)
	gate.free <- nil
	a.poll()
	b.poll()
	testkit.Equal(t, "runs after the retry", b.outcomes("backup"), "crashed ok")
}

// severable refuses writes while it is cut.
type severable struct {
	store.Store
	mu  sync.RWMutex
	cut bool
}

// setCut waits for the writes in progress.
func (s *severable) setCut(cut bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cut = cut
}

func (s *severable) Update(ctx context.Context, fn func(store.Tx) error) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.cut {
		return store.ErrUnavailable
	}
	return s.Store.Update(ctx, fn)
}

func TestSharedRequestTakesOverExpiredClaim(t *testing.T) {
	g := newGroup(t)
	gate := newGate()
	link := &severable{Store: g.shared}
	dead, command := g.join(link, Job{Name: "backup", Do: gate.do}), g.join(g.shared, Job{Name: "backup", Do: (&worker{r: g.rig}).do})
	run, err := dead.Start(t.Context(), Request{Job: "backup", By: "op"})
	testkit.Succeeds(t, "start", err)
	link.setCut(true)
	g.expireClaim(run.ID)
	command.Runner.o.LeaseTime = 2 * time.Second // how long it waits for a renewal
	testkit.Equal(t, "shown by a command", command.outcomes("backup"), "crashed")
	command.started(Request{Job: "backup", By: "op"})
	link.setCut(false)
	gate.free <- nil
	dead.runs.Wait()
	testkit.Equal(t, "runs", dead.outcomes("backup"), "crashed ok")
	testkit.Equal(t, "recorded", len(g.recorded), 2)
}

// observed calls a function after each write.
type observed struct {
	store.Store
	after func()
}

func (s observed) Update(ctx context.Context, fn func(store.Tx) error) error {
	defer s.after()
	return s.Store.Update(ctx, fn)
}

func TestSharedRequestAfterOutageKeepsLiveRun(t *testing.T) {
	g := newGroup(t)
	gate := newGate()
	job := Job{Name: "backup", Do: gate.do}
	owner := g.join(g.shared, job)
	run, err := owner.Start(t.Context(), Request{Job: "backup", By: "op"})
	testkit.Succeeds(t, "start", err)
	task := <-gate.began
	g.expireClaim(run.ID)

	// The peer reconnects first.
	peer := g.join(observed{g.shared, func() { testkit.Succeeds(t, "renew", task.Check(t.Context())) }}, job)
	_, err = peer.Start(t.Context(), Request{Job: "backup", By: "other"})
	testkit.ErrorIs(t, "a second run", err, store.ErrRunning)
	gate.free <- nil
	owner.runs.Wait()
	testkit.Equal(t, "runs", owner.outcomes("backup"), "ok")
}

// lossy loses the response to its first commit.
type lossy struct {
	store.Store
	once sync.Once
}

func (s *lossy) Update(ctx context.Context, fn func(store.Tx) error) error {
	err := s.Store.Update(ctx, fn)
	s.once.Do(func() { err = store.ErrUnknownOutcome })
	return err
}

func TestSharedStartOfUnknownOutcomeIsNoCrash(t *testing.T) {
	g := newGroup(t)
	w := &worker{r: g.rig}
	r := g.join(&lossy{Store: g.shared}, Job{Name: "sweep", Every: time.Hour, AtStart: true, Do: w.do})
	g.elect(r, true)
	r.poll()
	r.poll()
	testkit.Equal(t, "runs", r.outcomes("sweep"), "failed")
	testkit.Equal(t, "executions", w.times(), "")
}
