package service_test

import (
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const downloadsStopped = "downloads-stopped"

// newDownloadRig returns a relay with a backup, and a schedule that is not due during the test.
func newDownloadRig(t *testing.T) *rig {
	r := newCronRig(t)
	r.MustRunJob(admin.JobBackup, nil)
	testkit.NoError(t, r.SetBackupPolicy("0 0 29 2 *", "", 2, 0))
	return r
}

func (r *rig) downloadTo(w io.Writer, offset int64) error {
	return r.DownloadBackup(r.T.Context(), admin.DownloadAction{Action: byAnn, Name: restore.Latest, Offset: offset}, w)
}

// download downloads the backup now, and after each interval.
func (r *rig) download(intervals ...time.Duration) {
	r.T.Helper()
	for _, interval := range append([]time.Duration{0}, intervals...) {
		r.Clock.Advance(interval)
		testkit.NoError(r.T, r.downloadTo(io.Discard, 0))
	}
}

func (r *rig) acknowledgeDownloads(dryRun bool) error {
	_, err := r.Acknowledge(r.T.Context(), admin.AcknowledgeAction{Action: byAnn, ID: downloadsStopped, DryRun: dryRun})
	return err
}

func TestDownloadsThatStopFollowTheirRhythm(t *testing.T) {
	t.Parallel()
	every := func(d time.Duration, n int) []time.Duration { return slices.Repeat([]time.Duration{d}, n) }
	week := append(every(oneDay, 4), 3*oneDay)
	for name, tt := range map[string]struct {
		intervals []time.Duration
		limit     time.Duration // 0 if they are no rhythm
	}{
		"daily":                 {every(oneDay, 14), 5 * oneDay},
		"three nights":          {every(oneDay, 2), 5 * oneDay},
		"every six hours":       {every(6*time.Hour, 10), 5 * oneDay},
		"on weekdays":           {slices.Concat(week, week), 6*oneDay + 2*time.Hour},
		"weekly":                {every(7*oneDay, 2), 14*oneDay + 2*time.Hour},
		"daily after a holiday": {[]time.Duration{oneDay, 21 * oneDay, oneDay}, 5 * oneDay},
		"once":                  {nil, 0},
		"twice":                 {every(oneDay, 1), 0},
		"often in one day":      {every(time.Hour, 14), 0},
		"scattered":             {[]time.Duration{oneDay, 20 * oneDay, 4 * oneDay}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newDownloadRig(t)
			r.download(tt.intervals...)
			if tt.limit == 0 {
				r.wantNoticesAfter(100 * oneDay)
				return
			}
			r.wantNoticesAfter(tt.limit)
			r.wantNoticesAfter(time.Minute, downloadsStopped)
		})
	}
}

func TestDownloadsThatStopAlert(t *testing.T) {
	t.Parallel()
	r := newDownloadRig(t)
	r.download(oneDay, oneDay)
	testkit.ErrorIs(t, "while they come", r.acknowledgeDownloads(false), errkind.ErrNotFound)
	r.wantNoticesAfter(6*oneDay, downloadsStopped)
	r.monitor()
	r.wantAlerts(t, "stopped", "degraded downloads-stopped: regular downloads of backups have stopped")

	gone := errors.New("the client has gone")
	reader, broken := io.Pipe()
	reader.CloseWithError(gone)
	testkit.ErrorIs(t, "a cut download", r.downloadTo(broken, 0), gone)
	r.wantNoticesAfter(0, downloadsStopped)
	testkit.NoError(t, r.downloadTo(io.Discard, 1000))
	r.monitorFor(time.Minute)
	r.wantAlerts(t, "resumed", "resolved degraded downloads-stopped")

	r.wantNoticesAfter(6*oneDay, downloadsStopped)
	testkit.NoError(t, r.acknowledgeDownloads(true))
	r.wantNoticesAfter(0, downloadsStopped)
	testkit.NoError(t, r.acknowledgeDownloads(false))
	r.wantNoticesAfter(30 * oneDay)
	r.download(oneDay)
	r.wantNoticesAfter(30 * oneDay)
	r.download(oneDay, oneDay)
	r.wantNoticesAfter(6*oneDay, downloadsStopped)
}

func TestDownloadsWithAWrongClock(t *testing.T) {
	t.Parallel()
	r := newDownloadRig(t)
	r.download(oneDay, oneDay)
	r.Clock.Advance(100 * oneDay)
	r.download()
	r.Clock.Advance(-100 * oneDay)
	r.wantNoticesAfter(5 * oneDay)
	r.wantNoticesAfter(time.Minute, downloadsStopped)
	r.download()
	r.wantNoticesAfter(5 * oneDay)
}

// A restarted relay or another replica has only the store to go by.
func TestAnotherProcessFindsStoppedDownloads(t *testing.T) {
	t.Parallel()
	r := newDownloadRig(t)
	r.download(oneDay, oneDay)
	r.Clock.Advance(6 * oneDay)
	for bucket, want := range map[string]bool{"": true, "s3://production/relay": false} {
		other := admintest.New(t, admintest.Options{Clock: r.Clock, Key: r.Key, Store: r.Store,
			Admin: []func(*service.Options){func(o *service.Options) { o.ReadOnlyBucket = bucket }}})
		found := slices.ContainsFunc(testkit.Must(other.Conditions(t.Context())), func(c admin.Condition) bool { return c.ID == downloadsStopped })
		testkit.Equal(t, "the notice with the read-only bucket "+bucket, found, want)
	}
}
