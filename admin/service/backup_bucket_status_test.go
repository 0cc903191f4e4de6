package service_test

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// newBucketRig returns a rig with a bucket. Nothing syncs it in the background.
func newBucketRig(t *testing.T) (*rig, *admintest.Bucket) {
	bucket := admintest.StartBucket(t)
	return newRig(t, withoutSchedules, bucket.Use), bucket
}

func (r *rig) wantConditions(ids ...string) {
	r.T.Helper()
	status, err := r.Status(r.T.Context())
	testkit.NoError(r.T, err)
	if !slices.EqualFunc(status.Conditions, ids, func(c admin.Condition, id string) bool { return c.ID == id }) {
		r.T.Errorf("got %+v; want the conditions %q", status.Conditions, ids)
	}
}

// Hosts are refused until a merge, which never comes if the leader has no bucket.
func TestWaitingForAMergeIsAProblem(t *testing.T) {
	t.Parallel()
	r, _ := newBucketRig(t)
	mark := func(reason string) {
		testkit.NoError(t, r.Store.Update(t.Context(), func(tx store.Tx) error { return relay.SetAwaitingMerge(tx, reason) }))
	}
	mark("of a failover")
	r.wantConditions()
	r.Clock.Advance(11 * time.Second)
	r.wantConditions("bucket-ahead")
	mark("")
	r.wantConditions()
}

// A listing that began before an upload may end after the listing that follows the upload.
func TestSlowListingDoesNotHideANewBackup(t *testing.T) {
	t.Parallel()
	r, s3 := newBucketRig(t)
	var delayed atomic.Bool
	backedUp := make(chan struct{})
	s3.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if !strings.Contains(q.URL.RawQuery, "list-type") || delayed.Swap(true) {
			next.ServeHTTP(w, q)
			return
		}
		defer close(backedUp)
		early := httptest.NewRecorder()
		next.ServeHTTP(early, q)
		run, err := r.StartJob(t.Context(), jobs.Request{Job: admin.JobBackup, By: "test"})
		if err != nil || r.AwaitRun(run).Outcome != store.OutcomeOK {
			t.Errorf("the backup failed: %v", err)
		}
		r.Clock.Advance(time.Second)
		_, _ = early.Body.WriteTo(w) // Backups reports a failure
	})
	_, err := r.Backups(t.Context())
	testkit.NoError(t, err)
	if !delayed.Load() {
		t.Fatal("the bucket was not listed")
	}
	<-backedUp // on a slow machine, the listing times out first
	r.wantConditions()
}

func TestUnreadableManifestIsNotDamage(t *testing.T) {
	t.Parallel()
	r, s3 := new(restartableRig), admintest.StartBucket(t)
	r.rig = newRig(t, withoutSchedules, s3.Use, func(o *service.Options) { r.options = *o })
	r.MustRunJob(admin.JobBackup, nil)
	s3.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		if strings.HasSuffix(q.URL.Path, ".db.json") {
			w.WriteHeader(http.StatusForbidden)
		} else {
			next.ServeHTTP(w, q)
		}
	})
	r.restart(s3.Use)
	// A listing gives up after five real seconds. It then asks for an audit, which this rig does not run.
	listConditions := func() (conditions []admin.Condition) {
		r.Clock.Advance(5 * time.Second) // the last listing is no longer recent
		testkit.NoError(t, r.Relay.WriteHeartbeat(t.Context()))
		testkit.WaitUntil(t, "the bucket is listed", func() bool {
			testkit.Must(r.Backups(t.Context()))
			status := testkit.Must(r.Status(t.Context()))
			conditions = status.Conditions
			return status.Offsite.CheckedAt.Equal(r.Now())
		})
		return conditions
	}
	listConditions()
	r.wantConditions("bucket-backup-unreadable")

	// If the failed read was slow, the client repeats its error for three times as long, in real time.
	s3.SetFault(nil)
	testkit.WaitUntil(t, "the manifest is read again", func() bool {
		conditions := listConditions()
		return len(conditions) != 1 || conditions[0].ID != "bucket-backup-unreadable"
	})
	r.wantConditions()
}
