package jobs

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// nextTimes lists the first n times of a schedule after at.
func nextTimes(spec string, at time.Time, n int) string {
	var list []string
	for range n {
		at = NextAfter(spec, at)
		list = append(list, at.Format("01-02T15:04"))
	}
	return strings.Join(list, " ")
}

func TestScheduleForms(t *testing.T) {
	t.Parallel()
	for spec, plain := range map[string]string{
		"@hourly": "0 * * * *", "@daily": "0 0 * * *", " @DAILY\r\n": "0 0 * * *", "@Midnight": "0 0 * * *",
		"@weekly": "0 0 * * 0", "@monthly": "0 0 1 * *", "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *",
		"@every 1 day": "0 12 * * *", "@Every  6H": "0 */6 * * *", "\t17  3 *\u00a0* * ": "17 3 * * *",
		"0 3 * * 7": "0 3 * * 0", "0 3 * * 07": "0 3 * * 0", "0 3 * * 3,7": "0 3 * * 0,3", "0 3 * * 0-7": "0 3 * * *",
		"0 3 * * 5-7": "0 3 * * 0,5,6", "0 3 * * Fri-SUN": "0 3 * * 0,5,6", "0 3 * * 7-2": "0 3 * * 0-2",
		"0 3 * * 1-7/2": "0 3 * * 0,1,3,5", "0 3 * * 2-7/2": "0 3 * * 2,4,6", "0 3 * * */7": "0 3 * * 0",
		"0 3 * * 1/2": "0 3 * * 1,3,5", "7 7 7 7 7": "7 7 7 7 0",
		"CRON_TZ=UTC 0 3 * * *": "0 3 * * *", " tz=utc\t@daily": "0 0 * * *",
		`TZ="Asia/Kolkata" 0 3 * * 7`: "30 21 * * 6", "CRON_TZ=Asia/Tokyo  @daily": "0 15 * * *",
	} {
		testkit.Succeeds(t, spec, CheckSchedule(spec))
		testkit.Equal(t, spec, nextTimes(spec, t0, 10), nextTimes(plain, t0, 10))
	}
}

func TestScheduleErrors(t *testing.T) {
	t.Parallel()
	for spec, want := range map[string]string{
		"0 0 3 * * *":           "found 6",
		"60 3 * * *":            `invalid minute "60": use 0-59`,
		", 3 * * *":             `invalid minute ","`,
		"0 24 * * *":            `invalid hour "24": use 0-23`,
		"0 3 * * 7-8":           `invalid day of week "7-8": use 0-7`,
		"0 3 * * 1-7/0":         `invalid day of week "1-7/0"`,
		"0 0 30 2 *":            "does not exist",
		"@reboot":               `unknown descriptor "@reboot"`,
		"@daily 3":              "unexpected text after @daily",
		"@every 5s":             "at least one minute",
		"TZ=Berlin @daily":      `unknown time zone "Berlin"`,
		"TZ= @daily":            `unknown time zone ""`,
		"TZ=UTC TZ=UTC 3 * * *": `invalid minute "TZ=UTC"`,
	} {
		testkit.Contains(t, spec, fmt.Sprint(CheckSchedule(spec)), want)
	}
}

func TestDailyScheduleIsDueOnceEveryLocalDay(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"Europe/Berlin", "America/New_York", "America/Santiago", "America/Havana", "Australia/Lord_Howe"} {
		zone, err := time.LoadLocation(name)
		testkit.Succeeds(t, name, err)
		for _, clock := range []string{"0 0", "45 1", "0 2", "15 2", "0 3", "30 23"} {
			s, err := parseSchedule("TZ=" + name + " " + clock + " * * *")
			testkit.Succeeds(t, name, err)
			at := time.Date(2027, 12, 31, 23, 59, 0, 0, zone)
			for day := 1; day <= 366; day++ {
				if at = s.Next(at); at.YearDay() != day {
					t.Fatalf("%q in %s: got %s; want day %d of the year", clock, name, at, day)
				}
			}
		}
	}
}

func TestZonedJobAcrossDST(t *testing.T) {
	t.Parallel()
	autumn := time.Date(2026, 10, 23, 12, 0, 0, 0, time.UTC)
	w := &worker{}
	w.r = newRig(t, Job{Name: "backup", Cron: "CRON_TZ=Europe/Berlin 30 2 * * *", Do: w.do})
	w.r.advance(3*day, 30*time.Minute)
	testkit.Equal(t, "spring", w.times(), "28T01:30 29T01:00 30T00:30")
	w.r.restart(autumn.Sub(w.r.now()))
	w.r.advance(3*day, 30*time.Minute)
	testkit.Equal(t, "a missed run, then autumn", w.times(), "23T12:30 24T00:30 25T00:30 26T01:30")

	const hourly = "TZ=Europe/Berlin 30 * * * *"
	testkit.Equal(t, "the repeated hour", nextTimes(hourly, autumn.Add(36*time.Hour), 3), "10-25T00:30 10-25T01:30 10-25T02:30")
}
