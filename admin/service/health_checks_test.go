package service_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A backup is overdue two hours after it was due, but not before the last one, or the
// store, is 26 hours old. Without a schedule, it is never overdue.
func TestOverdueBackup(t *testing.T) {
	for _, tt := range []struct {
		name     string
		schedule string
		backup   bool
		age      time.Duration
		want     string
	}{
		{"none yet", "17 3 * * *", false, 25 * time.Hour, ""},
		{"none for long", "17 3 * * *", false, 27 * time.Hour, "no backup has succeeded yet, and the store is 27h0m0s old"},
		{"a day old", "17 3 * * *", true, 25 * time.Hour, ""},
		{"over a day old", "17 3 * * *", true, 27 * time.Hour, "the last successful backup was 27h0m0s ago"},
		{"a weekend in a schedule of five days", "17 3 * * 1-5", true, 60 * time.Hour, ""}, // from Friday noon
		{"two days of a week, the second missed", "0 3 * * 6,0", true, 41*time.Hour + time.Minute, "the last successful backup was 41h0m0s ago"},
		{"a week's schedule", "17 3 * * 1", true, 60 * time.Hour, ""},
		{"over a week's schedule", "17 3 * * 1", true, 72 * time.Hour, "the last successful backup was 72h0m0s ago"},
		{"no schedule", "", true, 1000 * time.Hour, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRig(t, func(o *service.Options) { o.BackupSchedule = tt.schedule })
			if tt.backup {
				r.RunJob(admin.JobBackup, nil)
			}
			r.Clock.Advance(tt.age)
			s, err := r.Status(t.Context())
			testkit.NoError(t, err)
			got := ""
			for _, p := range s.Problems {
				if strings.Contains(p, "successful backup") || strings.Contains(p, "no backup has succeeded") {
					got = p
				}
			}
			if !strings.HasPrefix(got, tt.want) || (tt.want == "") != (got == "") {
				t.Errorf("got %q; want %q", got, tt.want)
			}
		})
	}
}

// A survey can see a problem that never existed, if the relay changes between two of its reads.
func TestOnlyAProblemThatIsSeenTwiceCounts(t *testing.T) {
	t.Parallel()
	var sightings atomic.Int64
	r := newRig(t, withoutSchedules, func(o *service.Options) {
		servicetest.ProcessOf(o).OnCertificate = func() (string, bool) {
			if sightings.Add(-1) >= 0 {
				return "the certificate has expired", false
			}
			return "", false
		}
	})
	sightings.Store(1)
	r.wantConditions()
	sightings.Store(2)
	r.wantConditions("certificate")
}
