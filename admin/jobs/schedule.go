package jobs

import (
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// CheckSchedule reports what is wrong with a schedule. A schedule is five cron fields
// or a descriptor such as @daily, in UTC unless it starts with CRON_TZ=ZONE or TZ=ZONE.
func CheckSchedule(spec string) error {
	_, err := parseSchedule(spec)
	return err
}

// NextAfter returns the first scheduled time after at, or the zero time if spec is invalid.
func NextAfter(spec string, at time.Time) time.Time {
	s, err := parseSchedule(spec)
	if err != nil {
		return time.Time{}
	}
	return s.Next(at)
}

// TimesAfter yields the scheduled times after at, without end. It yields none if spec is invalid.
func TimesAfter(spec string, at time.Time) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		s, err := parseSchedule(spec)
		if err != nil {
			return
		}
		for next := s.Next(at); !next.IsZero(); next = s.Next(next) {
			if !yield(next) {
				return
			}
		}
	}
}

// Zone returns the time zone of a schedule, which is UTC unless it names a valid one.
func Zone(spec string) *time.Location {
	zone, _, err := cutZone(strings.Fields(spec))
	if err != nil {
		return time.UTC
	}
	return zone
}

// dueAt returns when a job is due by its schedule, or the zero time for never. successTimes
// lists the newest run first, which need not have the latest time, because the clock may
// have been set back.
func dueAt(s cron.Schedule, now time.Time, successTimes []time.Time, storeCreated time.Time) time.Time {
	if len(successTimes) > 0 && successTimes[0].After(now) {
		// If the clock was set back by less than a period, this period's run has happened and
		// the wait for the next one is bounded.
		next := s.Next(successTimes[0])
		if after := s.Next(s.Next(now)); !next.After(after) {
			return next
		}
	}
	for _, at := range successTimes {
		if !at.After(now) {
			return s.Next(at)
		}
	}
	if !storeCreated.After(now) && len(successTimes) == 0 {
		return s.Next(storeCreated)
	}
	return now // every known time is in the future, so run now
}

// retryDelay returns how long the job waits after its nth consecutive failure.
func (j *job) retryDelay(n int) time.Duration {
	delay := backoff.Step(n, 0, 5*time.Minute, 15*time.Minute, time.Hour)
	if j.Due != nil {
		return min(delay, maxAsNeededRetry)
	}
	return delay
}

// SetSchedules replaces Job.Cron of the named jobs; "" turns a schedule off. Runs in
// progress continue. On error it changes nothing.
func (r *Runner) SetSchedules(specs map[string]string) (err error) {
	parsed := map[string]cron.Schedule{}
	for name, spec := range specs {
		switch j := r.findJob(name); {
		case j == nil:
			return fmt.Errorf("%w: %.80q", ErrNoJob, name)
		case j.Every != 0 || j.Due != nil:
			return fmt.Errorf("job %s does not run on a cron schedule", name)
		case spec != "":
			if parsed[name], err = parseSchedule(spec); err != nil {
				return fmt.Errorf("job %s: %w", name, err)
			}
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, spec := range specs {
		j := r.findJob(name)
		j.Cron, j.cron = spec, parsed[name]
	}
	return nil
}
