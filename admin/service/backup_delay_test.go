package service_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// inflatedStore reports more data than it has.
type inflatedStore struct {
	service.Store
	bytes int64
}

func (s inflatedStore) Size(ctx context.Context) (store.Size, error) {
	size, err := s.Store.Size(ctx)
	size.Data = s.bytes
	return size, err
}

func TestBackupAfterARestoreWaitsForHosts(t *testing.T) {
	t.Parallel()
	const large = 40 << 20
	for _, c := range []struct {
		name, why        string
		bytes            int64
		bucket, backedUp bool
		delay            time.Duration
	}{
		{name: "large store", why: "a restore", bytes: large, delay: 10 * time.Second},
		{name: "bucket with a backup", why: "a restore", bytes: large, bucket: true, backedUp: true, delay: 10 * time.Second},
		{name: "empty bucket", why: "a restore", bytes: large, bucket: true},
		{name: "small store", why: "a restore", bytes: 1 << 20},
		{name: "no restore", why: "an upload failed", bytes: large},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			options := []func(*service.Options){func(o *service.Options) {
				o.Store = inflatedStore{o.Store, c.bytes}
				o.Since = func() time.Duration { return o.Now().Sub(admintest.Start) }
			}}
			if c.bucket {
				options = append(options, admintest.StartBucket(t).Use)
			}
			r := newRig(t, options...)
			if c.backedUp {
				r.MustRunJob(admin.JobBackup, nil)
			}
			r.Update(func(tx store.Tx) error {
				for i := range 100 {
					host := store.Enrolment{Key: admintest.NewKey().Public(), Name: fmt.Sprint("host-", i), AuthorizedBy: "host-key", EnrolledAt: r.Now()}
					if err := tx.PutEnrolment(host); err != nil {
						return err
					}
				}
				return store.SetStateJSON(tx, state.JobRequest+admin.JobBackup, c.why) // as a restore writes it
			})
			r.Clock.Advance(8 * 24 * time.Hour) // the drill is overdue
			due := r.Now().Add(c.delay)
			stateOf := func(job string) *jobs.State { return testkit.Must(r.Status(t.Context())).Job(job) }

			r.RunScheduler()
			if c.delay > 0 {
				testkit.WaitUntil(t, "the scheduler has polled", func() bool { return stateOf(admin.JobSweep).Last != nil })
				testkit.Equal(t, "next backup", stateOf(admin.JobBackup).Next, due)
				testkit.Equal(t, "next drill", stateOf(admin.JobDrill).Next, due)
				r.Clock.Advance(c.delay)
			}
			testkit.WaitUntil(t, "the backup succeeds", func() bool { return stateOf(admin.JobBackup).Wanted == "" })
			testkit.Equal(t, "start of the backup", stateOf(admin.JobBackup).LastOK.StartedAt, due)
		})
	}
}
