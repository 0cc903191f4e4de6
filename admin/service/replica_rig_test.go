package service_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// testLease is for tests that wait until a lease expires. The others use the longest, because
// a replica that a busy machine delays for a whole lease is reported as crashed.
const testLease = 3 * time.Second

// alertDelay is how long a condition lasts before the health monitor alerts.
const alertDelay = 10 * time.Second

// cluster starts replicas on one PostgreSQL database.
type cluster struct {
	t           *testing.T
	url         string
	key         wire.PrivateKey
	began       time.Time
	lease       time.Duration          // of the replicas that start next
	change      func(*service.Options) // may be nil
	changeRelay func(*relay.Options)   // may be nil
}

func newCluster(t *testing.T, url string) *cluster {
	return &cluster{t: t, url: url, key: admintest.NewKey(), began: time.Now(), lease: jobs.MaxLeaseTime}
}

// mayBeSlowness reports whether a is the health monitor's alert for a condition that a busy
// machine can cause, such as a database that responds too late.
func (c *cluster) mayBeSlowness(a store.Alert) bool {
	return (a.Kind == "failing" || a.Kind == "degraded") && a.At.Sub(c.began) >= alertDelay
}

// suspendable is a store whose writes can be held, as if its process were suspended.
type suspendable struct {
	*postgres.Store
	gate sync.RWMutex

	lockPercent atomic.Int64 // replaces the measured share, which would take two minutes to rise
}

func (s *suspendable) LockShare() float64 { return float64(s.lockPercent.Load()) / 100 }

func (s *suspendable) Update(ctx context.Context, fn func(store.Tx) error) error {
	s.gate.RLock()
	defer s.gate.RUnlock()
	return s.Store.Update(ctx, fn)
}

type replica struct {
	*rig
	shared *suspendable
	stop   func() // a clean shutdown
}

// open returns a process that does not serve yet, like a command.
func (c *cluster) open(name string) *replica {
	st := &suspendable{Store: pgtest.Open(c.t, postgres.Options{URL: c.url, Key: c.key.Public()})}
	o := admintest.Options{Key: c.key, Store: st, Relay: c.changeRelay}
	o.Admin = append(o.Admin, func(o *service.Options) { o.ReplicaName, o.LeaseTime = name, c.lease })
	if c.change != nil {
		o.Admin = append(o.Admin, c.change)
	}
	return &replica{rig: &rig{Rig: admintest.New(c.t, o)}, shared: st}
}

func (c *cluster) start(name string) *replica {
	r := c.open(name)
	r.Begin()
	r.register()
	stopJobs := r.RunScheduler()
	r.stop = sync.OnceFunc(func() {
		stopJobs()
		testkit.WaitUntil(c.t, name+" stops", func() bool { return r.Stopped(context.Background()) == nil })
	})
	c.t.Cleanup(r.stop)
	return r
}

// register repeats Started, whose transaction may take only half of the lease time.
func (r *replica) register() {
	r.T.Helper()
	testkit.WaitUntil(r.T, "the replica registers", func() bool { return r.Started(r.T.Context()) == nil })
}

// RunJob is like [admintest.Rig.RunJob] without arguments, but first waits for a scheduled run to end.
func (r *replica) RunJob(job string) (run jobs.Run) {
	r.T.Helper()
	var err error
	testkit.WaitUntil(r.T, "the job "+job+" is idle", func() bool {
		run, err = r.StartJob(r.T.Context(), jobs.Request{Job: job, By: "test"})
		return !errors.Is(err, store.ErrRunning)
	})
	testkit.Succeeds(r.T, "start the job "+job, err)
	return r.AwaitRun(run)
}

func (r *replica) suspend() (resume func()) {
	r.shared.gate.Lock()
	resume = sync.OnceFunc(r.shared.gate.Unlock)
	r.T.Cleanup(resume)
	return resume
}

// awaitReplicas waits for a list of live replicas such as "a* b", where * marks the leader.
func (r *replica) awaitReplicas(oneOf ...string) {
	r.T.Helper()
	testkit.WaitUntil(r.T, "the replicas are "+strings.Join(oneOf, " or "), func() bool {
		list, err := r.Replicas(r.T.Context())
		var names []string
		for _, p := range list {
			switch {
			case !p.Live:
				p.Name += " (dead)"
			case p.Leader:
				p.Name += "*"
			}
			names = append(names, p.Name)
		}
		return err == nil && slices.Contains(oneOf, strings.Join(names, " "))
	})
}

// awaitRenewals waits until r has renewed its entry for d.
func (r *replica) awaitRenewals(d time.Duration) {
	r.T.Helper()
	until := time.Now().Add(d)
	testkit.WaitUntil(r.T, "the replica has renewed its entry", func() bool {
		list, _ := r.Replicas(r.T.Context())
		return slices.ContainsFunc(list, func(p admin.Replica) bool { return p.Self && p.LastSeen.After(until) })
	})
}

// alerts returns the stored alerts. No dispatcher removes them.
func (r *replica) alerts() (list []store.Alert) {
	r.T.Helper()
	testkit.NoError(r.T, r.shared.View(r.T.Context(), func(v store.Reader) (err error) { list, err = v.Alerts(100); return err }))
	return list
}

func (r *replica) lease() (lease store.Lease) {
	r.T.Helper()
	testkit.NoError(r.T, r.shared.View(r.T.Context(), func(v store.Reader) (err error) { lease, err = v.Lease(); return err }))
	return lease
}
