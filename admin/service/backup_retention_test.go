package service_test

import (
	"encoding/json"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// backupKinds returns an S, a u or an r for each backup, newest first.
func (r *rig) backupKinds(inBucket bool) (kinds string) {
	for _, e := range testkit.Must(r.Backups(r.T.Context())) {
		switch {
		case offsite.IsURL(e.Path) != inBucket:
		case e.Receipt.AfterRestore:
			kinds += "r"
		case e.Receipt.Unscheduled:
			kinds += "u"
		default:
			kinds += "S"
		}
	}
	return kinds
}

func TestOnlyADueBackupIsScheduled(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		after time.Duration
		want  string
	}{"before the scheduled time": {time.Hour, "u"}, "after it": {24 * time.Hour, "S"}} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.Update(func(tx store.Tx) error { return jobs.MarkDue(tx, admin.JobBackup, "a rekey") })
			r.Clock.Advance(c.after)
			r.RunScheduler()
			testkit.WaitUntil(t, "the scheduler takes a backup", func() bool { return r.backupKinds(false) != "" })
			testkit.Equal(t, "kind", r.backupKinds(false), c.want)
		})
	}
}

// A cron line that runs just before the scheduler replaces its run. The job stays due while
// uploads fail, which must not make every backup a scheduled one.
func TestEachDayHasOneScheduledBackup(t *testing.T) {
	t.Parallel()
	bucket := admintest.StartBucket(t)
	r := newRig(t, bucket.Use)
	testkit.NoError(t, r.Started(t.Context()))
	backUpAfter := func(d time.Duration) jobs.Run {
		r.Clock.Advance(d)
		return r.RunJob(admin.JobBackup, nil)
	}
	backUpAfter(24 * time.Hour)
	var oldest, newest backup.Manifest
	testkit.NoError(t, json.Unmarshal(backUpAfter(time.Hour).Result, &oldest))
	second := backUpAfter(time.Hour)
	run := backUpAfter(time.Hour)
	testkit.NoError(t, json.Unmarshal(run.Result, &newest))
	testkit.EqualSlices(t, "pruned", newest.Pruned, []string{oldest.File, oldest.Offsite})
	testkit.Contains(t, "detail", run.Detail, "removed "+filepath.Base(oldest.File)+", "+oldest.Offsite)
	testkit.Equal(t, "folder", r.backupKinds(false), "uuS")
	testkit.Equal(t, "bucket", r.backupKinds(true), "uuS")

	bucket.SetFault(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		s3test.Fail(w, http.StatusForbidden, "AccessDenied")
	})
	backUpAfter(21 * time.Hour)
	run = backUpAfter(time.Hour)
	testkit.NoError(t, json.Unmarshal(second.Result, &oldest))
	testkit.Equal(t, "outcome", run.Outcome, store.OutcomeFailed)
	testkit.Contains(t, "error", run.Detail, "removed "+filepath.Base(oldest.File))
	bucket.SetFault(func(w http.ResponseWriter, q *http.Request, next http.Handler) { next.ServeHTTP(w, q) })
	backUpAfter(time.Hour)
	testkit.Equal(t, "folder after the outage", r.backupKinds(false), "uuSS")
	testkit.Equal(t, "bucket after the outage", r.backupKinds(true), "SuuS")
}
