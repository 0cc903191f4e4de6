package jobs

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestBadSchedulesAreRefusedInOneLine(t *testing.T) {
	t.Parallel()
	st := newRigWith(t, Options{}).store
	for _, spec := range []string{
		" ", "17 3 * *", "17 3 * * * *", "60 3 * * *", "17 24 * * *", "17 3 0 * *", "17 3 * 13 *", "17 3 * * 8", "*/0 * * * *", "5-1 * * * *",
		"@every", "@reboot", "TZ=Berlin 17 3 * * *", "17 3 * * * CRON_TZ=UTC", "TZ=UTC", "0 0 30 2 *", "x 3 * * *",
		strings.Repeat("9", 10_000), "\x00\n", "99999999999999999999 * * * *",
	} {
		_, err := New(Options{Store: st, Jobs: []Job{{Name: "backup", Cron: spec, Do: (&worker{}).do}}})
		if err == nil {
			t.Errorf("%.40q: got no error; want one", spec)
			continue
		}
		if text := err.Error(); !strings.HasPrefix(text, "job backup: schedule ") || strings.Contains(text, "\n") || !strings.Contains(text, "17 3 * * *") {
			t.Errorf("%.40q: got %q; want one line that names the job and shows a good one", spec, text)
		}
	}
	for _, spec := range []string{"17 3 * * *", "43 4 * * 0", "*/5 0-6,12 1,15 JAN-jun mon", "0 0 29 2 *"} {
		testkit.Succeeds(t, spec, CheckSchedule(spec))
	}
}

func TestBadJobsAreRefused(t *testing.T) {
	t.Parallel()
	st := newRigWith(t, Options{}).store
	do := (&worker{}).do
	for name, list := range map[string][]Job{
		"two of one name":            {{Name: "a", Do: do}, {Name: "a", Do: do}},
		"no name":                    {{Do: do}},
		"nothing to do":              {{Name: "a"}},
		"a schedule and an interval": {{Name: "a", Cron: "* * * * *", Every: time.Hour, Do: do}},
		"a negative interval":        {{Name: "a", Every: -time.Hour, Do: do}},
		"as needed, and a schedule":  {{Name: "a", Cron: "* * * * *", Due: full, Do: do}},
		"as needed, and an interval": {{Name: "a", Every: time.Hour, Due: full, Do: do}},
	} {
		if _, err := New(Options{Store: st, Jobs: list}); err == nil {
			t.Errorf("%s: got no error; want one", name)
		}
	}
}

func FuzzSchedule(f *testing.F) {
	for _, s := range []string{"17 3 * * *", "43 4 * * 0", "*/5 0-6 1,15 jan mon", "0 0 29 2 *", "0 0 30 2 *", "@every 1s", "TZ=", "TZ=Pacific/Apia @daily", "CRON_TZ=Europe/Berlin 30 * * * 1-7/2", "? ? ? ? ?"} {
		f.Add(s, int64(1_700_000_000), int64(1_700_000_000))
	}
	f.Fuzz(func(t *testing.T, spec string, at, was int64) {
		s, err := parseSchedule(spec)
		if err != nil {
			if strings.ContainsFunc(err.Error(), func(c rune) bool { return c < ' ' }) || len(err.Error()) > 2000 {
				t.Errorf("%q: got %q; want one line of text", spec, err)
			}
			return
		}
		const limit = 4_000_000_000 // the year 2096; Next searches five years ahead
		now, last := time.Unix(at%limit, 0).UTC(), time.Unix(was%limit, 0).UTC()
		due := dueAt(s, now, []time.Time{last}, last)
		if !last.After(now) && !due.After(last) {
			t.Errorf("%q: due at %s after a success at %s; want it later", spec, due, last)
		}
		if due.Location() != time.UTC {
			t.Errorf("%q: due in %s; want UTC", spec, due.Location())
		}
	})
}

// A daily job at 03:17 UTC runs once a day in the week around a daylight saving change,
// even in a zone that skips midnight.
func TestOneRunADayAcrossDST(t *testing.T) {
	was := time.Local
	t.Cleanup(func() { time.Local = was })
	for _, zone := range []string{"Europe/Berlin", "America/Sao_Paulo", "Australia/Lord_Howe", "UTC"} {
		loc, err := time.LoadLocation(zone)
		testkit.Succeeds(t, zone, err)
		time.Local = loc
		for _, start := range []time.Time{t0, time.Date(2026, 10, 23, 12, 0, 0, 0, time.UTC), time.Date(2018, 11, 2, 12, 0, 0, 0, time.UTC)} {
			w := &worker{}
			w.r = newRig(t, Job{Name: "backup", Cron: "17 3 * * *", Do: w.do})
			w.r.zone = loc
			w.r.wall.Set(start)
			w.r.boot()
			w.r.started(Request{Job: "backup", By: "test"})
			w.times()
			w.r.advance(7*day, 15*time.Minute)
			var want []string
			for d := range 7 {
				want = append(want, start.AddDate(0, 0, d+1).Format("02")+"T03:30")
			}
			testkit.Equal(t, zone+" from "+start.Format(time.DateOnly), w.times(), strings.Join(want, " "))
		}
	}
}

// With half an hour of downtime every six hours, the backup runs exactly once a day, even
// if it falls due during the downtime.
func TestRestartsEverySixHours(t *testing.T) {
	t.Parallel()
	r, w := daily(t)
	r.restart(3*time.Hour + 5*time.Minute) // 15:05, so that downtime starts at 02:35, 08:35 and so on
	for range 12 {
		r.poll()
		r.advance(5*time.Hour+30*time.Minute, 5*time.Minute)
		r.restart(30 * time.Minute)
	}
	testkit.Equal(t, "runs", w.times(), "28T03:20 29T03:20 30T03:20")
	r.restart(25 * time.Minute) // 15:30, so that the relay is down from 03:00 to 03:30
	for range 12 {
		r.poll()
		r.advance(5*time.Hour+30*time.Minute, 5*time.Minute)
		r.restart(30 * time.Minute)
	}
	testkit.Equal(t, "runs that were due during downtime", w.times(), "31T03:30 01T03:30 02T03:30")
}

// Missed runs are caught up with a single run at the start. The next run is at its usual time.
func TestAMissedRunIsCaughtUpAtStart(t *testing.T) {
	t.Parallel()
	r, w := daily(t)
	r.poll()
	testkit.Equal(t, "a new store has no day to catch up", w.times(), "")
	r.restart(20 * time.Hour) // 08:00
	testkit.Equal(t, "next run in the state", r.stateOf("backup").Next, time.Date(2026, 3, 28, 3, 17, 0, 0, time.UTC))
	r.poll()
	testkit.Equal(t, "caught up", w.times(), "28T08:00")
	r.advance(2*time.Hour, 5*time.Minute)
	r.restart(0)
	r.poll()
	testkit.Equal(t, "once", w.times(), "")
	r.restart(5 * day)
	r.poll()
	r.advance(day, 10*time.Minute)
	testkit.Equal(t, "five days missed are one run", w.times(), "02T10:00 03T03:20")
}

// A manual run after the scheduled time replaces that day's scheduled run.
func TestAManualRunCounts(t *testing.T) {
	t.Parallel()
	r, w := daily(t)
	r.advance(15*time.Hour+20*time.Minute, 10*time.Minute) // 03:20
	testkit.Equal(t, "scheduled", w.times(), "28T03:20")
	r.restart(23 * time.Hour) // 02:20
	r.started(Request{Job: "backup", By: "op"})
	r.advance(20*time.Hour, 10*time.Minute)
	testkit.Equal(t, "before its time, it does not count for it", w.times(), "29T02:20 29T03:20")
	r.restart(5 * time.Hour) // 03:20, so the scheduled time passed during downtime
	r.started(Request{Job: "backup", By: "op"})
	r.advance(20*time.Hour, 10*time.Minute)
	testkit.Equal(t, "after its time, it does", w.times(), "30T03:20")
}

func TestClockJumps(t *testing.T) {
	t.Parallel()
	prepare := func(t *testing.T) (*rig, *worker, *[]time.Duration) {
		w, seen := &worker{}, &[]time.Duration{}
		w.r = newRigWith(t, Options{
			Jobs:   []Job{{Name: "backup", Cron: "17 3 * * *", Do: w.do}},
			Jumped: func(_ context.Context, by time.Duration) { *seen = append(*seen, by) },
		})
		w.r.poll()
		w.r.advance(16*time.Hour, time.Minute) // 28T04:00
		testkit.Equal(t, "the day's run", w.times(), "28T03:17")
		return w.r, w, seen
	}
	t.Run("+40 days and back", func(t *testing.T) {
		t.Parallel()
		r, w, seen := prepare(t)
		r.wall.Advance(40 * day)
		r.poll()
		r.advance(time.Hour, time.Minute)
		testkit.Equal(t, "forward: one run, at once", w.times(), "07T04:00")
		r.wall.Advance(-40 * day)
		r.poll()
		testkit.Equal(t, "next is the coming morning", r.stateOf("backup").Next, time.Date(2026, 3, 29, 3, 17, 0, 0, time.UTC))
		r.advance(3*day, time.Minute)
		testkit.Equal(t, "back: one a day", w.times(), "29T03:17 30T03:17 31T03:17")
		testkit.Equal(t, "jumps seen", len(*seen), 2)
		testkit.Equal(t, "the first", (*seen)[0], 40*day)
		testkit.Equal(t, "the second", (*seen)[1], -40*day)
	})
	t.Run("+40 days, and back while nothing runs", func(t *testing.T) {
		t.Parallel()
		r, w, _ := prepare(t)
		r.wall.Advance(40 * day)
		r.poll()
		w.times()
		r.restart(-40 * day)
		r.poll()
		r.advance(2*day, time.Minute)
		testkit.Equal(t, "one a day", w.times(), "29T03:17 30T03:17")
	})
	t.Run("-2 h after the day's run", func(t *testing.T) {
		t.Parallel()
		r, w, seen := prepare(t)
		r.wall.Advance(-2 * time.Hour) // 28T02:00
		r.poll()
		r.advance(day+12*time.Hour, time.Minute) // 29T14:00
		testkit.Equal(t, "not twice that day, and not one lost", w.times(), "29T03:17")
		testkit.Equal(t, "jumps seen", len(*seen), 1)
	})
	t.Run("-2 h before it", func(t *testing.T) {
		t.Parallel()
		r, w, _ := prepare(t)
		r.advance(23*time.Hour, time.Minute) // 29T03:00
		r.wall.Advance(-2 * time.Hour)
		r.poll()
		r.advance(day, time.Minute)
		testkit.Equal(t, "runs", w.times(), "29T03:17")
	})
	t.Run("+2 h over its time", func(t *testing.T) {
		t.Parallel()
		r, w, _ := prepare(t)
		r.advance(22*time.Hour, time.Minute) // 29T02:00
		r.wall.Advance(2 * time.Hour)
		r.poll()
		r.wall.Advance(-2 * time.Hour)
		r.poll()
		r.advance(day, time.Minute)
		testkit.Equal(t, "once", w.times(), "29T04:00")
	})
	t.Run("ten minutes is not a jump", func(t *testing.T) {
		t.Parallel()
		r, _, seen := prepare(t)
		for _, by := range []time.Duration{ClockJumpThreshold, -ClockJumpThreshold} {
			r.wall.Advance(by)
			r.poll()
		}
		testkit.Equal(t, "jumps seen", len(*seen), 0)
		r.wall.Advance(ClockJumpThreshold + time.Millisecond)
		_, err := r.Start(context.Background(), Request{Job: "backup", By: "op"}) // Start also checks the clock
		testkit.Succeeds(t, "start", err)
		r.runs.Wait()
		testkit.Equal(t, "jumps seen", len(*seen), 1)
	})
	t.Run("all stored times are in the future", func(t *testing.T) {
		t.Parallel()
		r, w, _ := prepare(t)
		r.restart(-100 * day)
		r.poll()
		testkit.Equal(t, "runs", w.times(), "18T04:00")
		r.advance(day, time.Minute)
		testkit.Equal(t, "the next day's run", w.times(), "19T03:17")
	})
}

// A failing job is retried with increasing delays, even across restarts.
func TestAFailingJobBacksOff(t *testing.T) {
	t.Parallel()
	r, w := daily(t)
	w.fail = context.DeadlineExceeded
	r.advance(15*time.Hour+17*time.Minute, time.Minute)
	testkit.Equal(t, "at its time", w.times(), "28T03:17")
	testkit.Equal(t, "next", r.stateOf("backup").Next, time.Date(2026, 3, 28, 3, 22, 0, 0, time.UTC))
	r.advance(4*time.Hour, time.Minute)
	testkit.Equal(t, "again", w.times(), "28T03:22 28T03:37 28T04:37 28T05:37 28T06:37")
	r.restart(5 * time.Minute) // 07:22
	r.poll()
	r.advance(20*time.Minute, time.Minute)
	testkit.Equal(t, "after a restart", w.times(), "28T07:37")
	r.restart(-40 * day) // a failure dated in the future counts as happening now
	r.poll()
	testkit.Equal(t, "after a jump", w.times(), "")
	r.advance(70*time.Minute, time.Minute)
	testkit.Equal(t, "an hour later", w.times(), "16T08:42")
	r.wall.Advance(40*day - time.Hour)
	r.poll()
	w.fail = nil
	r.advance(2*day, time.Minute)
	testkit.Equal(t, "well again", w.times(), "28T08:42 29T03:17 30T03:17")
}

func TestSetSchedules(t *testing.T) {
	t.Parallel()
	r, w := daily(t)
	for _, step := range []struct{ spec, runs string }{
		{"0 5 * * *", "28T05:00"},
		{"", ""},
		{"@daily", "29T13:00 30T00:00"}, // the missed run comes first
	} {
		testkit.Succeeds(t, step.spec, r.SetSchedules(map[string]string{"backup": step.spec}))
		testkit.ErrorIs(t, "an unknown job", r.SetSchedules(map[string]string{"backup": "@hourly", "other": ""}), ErrNoJob)
		r.advance(day, time.Hour)
		testkit.Equal(t, "runs of "+step.spec, w.times(), step.runs)
		testkit.Equal(t, "schedule", r.stateOf("backup").Schedule, step.spec)
	}
}
