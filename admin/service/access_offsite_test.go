package service_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// scriptedBucket reports each state in turn, and then repeats the last. Without states, it hangs.
type scriptedBucket struct {
	admin.API
	states []*admin.OffsiteStatus
}

func (s *scriptedBucket) Status(ctx context.Context) (admin.Status, error) {
	if len(s.states) == 0 {
		<-ctx.Done()
		return admin.Status{}, ctx.Err()
	}
	status := admin.Status{Offsite: s.states[0]}
	if len(s.states) > 1 {
		s.states = s.states[1:]
	}
	return status, nil
}

func TestAwaitBucket(t *testing.T) {
	type states = []*admin.OffsiteStatus
	behind := func(uploads int64) *admin.OffsiteStatus {
		return &admin.OffsiteStatus{Lag: 0.001, RevocationsAt: time.Unix(uploads, 0)}
	}
	for _, c := range []struct {
		name    string
		states  states
		warning string
		longest time.Duration
	}{
		{"no bucket", states{nil}, "", 0},
		{"nothing pending", states{{Error: "cannot list"}}, "", 0},
		{"uploaded", states{behind(0), behind(0), {}}, "", time.Second},
		{"always a newer change", states{behind(0), behind(1), behind(2)}, "", time.Second},
		{"only an earlier upload ends", states{behind(0), behind(1)}, "a lost volume would undo", 5 * time.Second},
		{"failing bucket", states{behind(0), {Lag: 1, Error: "access denied"}}, "access denied", 5 * time.Second},
		{"replicas stop", states{behind(0), nil}, "a lost volume would undo", time.Second},
		{"hanging relay", nil, "cannot check", 5 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				err := admin.AwaitBucket(t.Context(), &scriptedBucket{states: c.states})
				if c.warning == "" {
					testkit.NoError(t, err)
				} else if err == nil || !strings.Contains(err.Error(), c.warning) {
					t.Errorf("got %v; want %q", err, c.warning)
				}
				if took := time.Since(began); took > c.longest {
					t.Errorf("took %s on the fake clock; want at most %s", took, c.longest)
				}
			})
		})
	}
}

// A command without the bucket's settings learns of the bucket only from the replicas' reports.
//
//test:slow realclock
func TestAwaitBucketBeforeAReplicaHasReported(t *testing.T) {
	t.Parallel()
	c := newCluster(t, pgtest.URL(t))
	c.change = admintest.StartBucket(t).Use
	c.open("starting").register() // it runs no health check
	c.change = nil
	command := c.open("command")
	testkit.Must(command.BlockAccount(t.Context(), admin.AccountAction{Action: admin.Action{Actor: "ann", Reason: "a test"}, Account: "acme"}))
	if err := admin.AwaitBucket(t.Context(), command.Local); !errors.Is(err, admin.ErrBucketUnknown) {
		t.Errorf("got %v; want ErrBucketUnknown", err)
	}
}

//test:slow realclock
func TestAwaitBucketFollowsTheLeader(t *testing.T) {
	t.Parallel()
	c, bucket := newCluster(t, pgtest.URL(t)), admintest.StartBucket(t)
	c.change = bucket.Use
	c.start("a").awaitReplicas("a*")
	follower := c.start("b")
	c.change = nil
	callers := map[string]*replica{"follower": follower, "command": c.open("command")}
	block := func(r *replica, account string) error {
		testkit.Must(r.BlockAccount(t.Context(), admin.AccountAction{Action: admin.Action{Actor: "ann", Reason: "a test"}, Account: account}))
		return admin.AwaitBucket(t.Context(), r.Local)
	}
	for name, r := range callers {
		testkit.Succeeds(t, name, block(r, name))
		testkit.Equal(t, "pending changes", testkit.Must(store.View(t.Context(), r.Store, relay.PendingAccessChange)).Count, 0)
	}
	bucket.SetFault(s3test.Down)
	for name, r := range callers {
		if err := block(r, name+"-2"); err == nil || errors.Is(err, admin.ErrBucketUnknown) {
			t.Errorf("%s: got %v; want a warning that the change is not in the bucket", name, err)
		}
	}
}
