package service_test

import (
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The month includes the end of summer time, and is followed by an outage of ten weeks.
//
//test:slow norace
func TestMonthOfHourlyBackups(t *testing.T) {
	t.Parallel()
	const keep, keepDaily = 6, 14
	zone := testkit.Must(time.LoadLocation("Europe/Berlin"))
	r := newRig(t, admintest.StartBucket(t).Use)
	testkit.NoError(t, r.SetBackupPolicy("CRON_TZ=Europe/Berlin @hourly", "", keep, keepDaily))
	testkit.NoError(t, r.Started(t.Context()))

	var hours, days []string // newest first
	noteBackup := func(newDay bool) {
		at := r.Now().UTC().Format(time.RFC3339)
		if !newDay {
			days = days[1:]
		}
		hours, days = slices.Insert(hours, 0, at), slices.Insert(days, 0, at)
	}
	checkKept := func() {
		t.Helper()
		want := slices.Concat(hours[:min(keep, len(hours))], days[:min(keepDaily, len(days))])
		slices.Sort(want)
		want = slices.Compact(want)
		inBucket := map[bool][]string{}
		for _, e := range slices.Backward(testkit.Must(r.Backups(t.Context()))) {
			if e.Verified && !e.Receipt.Unscheduled {
				inBucket[offsite.IsURL(e.Path)] = append(inBucket[offsite.IsURL(e.Path)], e.Receipt.At.Format(time.RFC3339))
			}
		}
		testkit.EqualSlices(t, "folder at "+hours[0], inBucket[false], want)
		testkit.EqualSlices(t, "bucket at "+hours[0], inBucket[true], want)
	}
	for hour := 0; hour < 31*24 && !t.Failed(); hour++ {
		r.Clock.Advance(time.Hour)
		r.MustRunJob(admin.JobBackup, nil)
		noteBackup(hour == 0 || r.Now().In(zone).Hour() == 0)
		checkKept()
	}

	r.Clock.Advance(70 * 24 * time.Hour)
	r.RunScheduler()
	testkit.WaitUntil(t, "the scheduler takes a backup", func() bool {
		status := testkit.Must(r.Status(t.Context()))
		return status.Job(admin.JobBackup).LastOK.StartedAt.Equal(r.Now())
	})
	noteBackup(true)
	checkKept()
}

func TestPurgeAllowsForDailyBackups(t *testing.T) {
	t.Parallel()
	for schedule, want := range map[string][]string{
		"0 */6 * * *": {"until about 2026-10-03", "until about 2026-10-12"},
		"":            {"until you take 10 more, on 10 more days", "until you take 9 more, on 9 more days"},
	} {
		r := newRig(t)
		r.enrolIn("acme", "a1")
		testkit.NoError(t, r.SetBackupPolicy(schedule, "", 2, 10))
		testkit.NoError(t, r.Started(t.Context()))
		for range 2 { // at 18:00 and at midnight
			r.Clock.Advance(6 * time.Hour)
			r.MustRunJob(admin.JobBackup, nil)
		}
		var got []string
		for _, b := range r.change(r.PurgeAccount, "acme").Account.Remains.Backups {
			got = append(got, describe.BackupExpiry(b))
		}
		testkit.EqualSlices(t, "schedule "+schedule, got, want)
	}
}
