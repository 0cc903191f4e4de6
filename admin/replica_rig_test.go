package admin_test

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// testLease is for tests that wait until a lease expires. The others use the default, because
// a replica that a busy machine delays for a whole lease is reported as crashed.
const testLease = 3 * time.Second

// cluster starts replicas on one PostgreSQL database.
type cluster struct {
	t      *testing.T
	url    string
	key    wire.PrivateKey
	lease  time.Duration        // zero for the default
	change func(*admin.Options) // may be nil
}

func newCluster(t *testing.T, url string) *cluster {
	key, err := wire.GenerateKey()
	noErrors(t, err)
	return &cluster{t: t, url: url, key: key}
}

// bucket starts an S3 server, and returns it with the option that uses it.
func (c *cluster) bucket() (*s3test.Server, func(*admin.Options)) {
	s3 := s3test.Start(c.t)
	client := offsite.NewClient(offsite.Config{Endpoint: s3.URL, Region: s3test.Region, AccessKeyID: s3test.AccessKeyID, SecretAccessKey: s3test.SecretAccessKey})
	return s3, func(o *admin.Options) {
		o.AllowUnencrypted = true
		o.Offsite = &admin.Offsite{Folder: client.Folder(offsite.Location{Bucket: s3test.Bucket, Key: "relay"}, c.key.Public())}
	}
}

// suspendable is a store whose writes can be held, as if its process were suspended.
type suspendable struct {
	*postgres.Store
	gate sync.RWMutex
}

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
	t, dir := c.t, c.t.TempDir()
	st := &suspendable{Store: pgtest.Open(t, postgres.Options{URL: c.url, Key: c.key.Public()})}
	rl, err := relay.New(t.Context(), relay.Options{Store: st, Key: c.key, Limits: relay.DefaultLimits(), Authority: authority.HostKey{}})
	noErrors(t, err)
	o := admin.Options{Relay: rl, Store: st, Key: c.key, Version: "test", ReplicaName: name, LeaseTime: c.lease,
		Backups: &backup.Folder{Dir: filepath.Join(dir, "backups"), StoreDir: dir, Key: c.key.Public(), Keep: 2, Log: slog.New(slog.DiscardHandler), Now: time.Now}}
	if c.change != nil {
		c.change(&o)
	}
	l, err := admin.NewLocal(o)
	noErrors(t, err)
	t.Cleanup(func() { noErrors(t, l.Close()) })
	return &replica{rig: &rig{Local: l, t: t, relay: rl}, shared: st}
}

func (c *cluster) start(name string) *replica {
	r := c.open(name)
	r.Begin()
	waitUntil(c.t, name+" registers", func() bool { return r.Started(c.t.Context()) == nil })
	ctx, cancel := context.WithCancel(c.t.Context())
	done := make(chan error, 1)
	go func() { done <- r.RunJobs(ctx) }()
	r.stop = sync.OnceFunc(func() {
		cancel()
		noErrors(c.t, <-done)
		waitUntil(c.t, name+" stops", func() bool { return r.Stopped(context.Background()) == nil })
	})
	c.t.Cleanup(r.stop)
	return r
}

func (r *replica) suspend() (resume func()) {
	r.shared.gate.Lock()
	resume = sync.OnceFunc(r.shared.gate.Unlock)
	r.t.Cleanup(resume)
	return resume
}

// awaitReplicas waits for a list of live replicas such as "a* b", where * marks the leader.
func (r *replica) awaitReplicas(oneOf ...string) {
	r.t.Helper()
	waitUntil(r.t, "the replicas are "+strings.Join(oneOf, " or "), func() bool {
		list, err := r.Replicas(r.t.Context())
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
	r.t.Helper()
	until := time.Now().Add(d)
	waitUntil(r.t, "the replica has renewed its entry", func() bool {
		list, _ := r.Replicas(r.t.Context())
		return slices.ContainsFunc(list, func(p admin.Replica) bool { return p.Self && p.LastSeen.After(until) })
	})
}

// alerts returns the stored alerts. No dispatcher removes them.
func (r *replica) alerts() (list []store.Alert) {
	r.t.Helper()
	noErrors(r.t, r.shared.View(r.t.Context(), func(v store.Reader) (err error) { list, err = v.Alerts(100); return err }))
	return list
}

func (r *replica) lease() (lease store.Lease) {
	r.t.Helper()
	noErrors(r.t, r.shared.View(r.t.Context(), func(v store.Reader) (err error) { lease, err = v.(store.SharedReader).Lease(); return err }))
	return lease
}
