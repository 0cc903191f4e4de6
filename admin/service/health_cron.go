package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// This file checks on programs that call the relay regularly, such as cron. The relay is not
// notified when they fail, so it goes by their past calls.

const (
	// longestRoutine covers a monthly job. A token that was used this recently is in use, and a
	// relay without a rhythm of backups has a notice after this long.
	longestRoutine = 35 * 24 * time.Hour

	// rhythmBackups is how many backups show their rhythm. For a job that runs on weekdays, they
	// span two weekends.
	rhythmBackups = 12
	// shortestRhythm separates a job that has just begun from an operator who repeats a command.
	shortestRhythm = 30 * time.Minute
)

func init() {
	registerStoreCheck((*survey).checkBackupRhythm)
	registerAcknowledgement(health.BackupsStopped, (*Local).dismissStoppedBackups)
}

// checkBackupRhythm finds that backups have stopped on a relay without a schedule.
func (s *survey) checkBackupRhythm(r store.Reader) error {
	j := s.Job(admin.JobBackup)
	isRecent := j != nil && j.LastOK != nil && s.l.o.Now().Sub(j.LastOK.StartedAt) <= overdueAge
	if !s.thorough || isRecent {
		return nil
	}
	c, _, err := s.l.findStoppedBackups(r)
	s.add(c)
	return err
}

// findStoppedBackups returns the condition BackupsStopped, and the time of the last backup.
func (l *Local) findStoppedBackups(r store.Reader) (_ health.Condition, last time.Time, _ error) {
	absent := health.BackupsStopped.If(false)
	if l.backups.Policy().Backup.Spec != "" || !l.serving.Load() { // a command may not know the relay's schedule
		return absent, last, nil
	}
	inherited, err := l.readInheritance(r)
	if err != nil {
		return absent, last, err
	}
	times, err := readBackupTimes(r)
	times = slices.DeleteFunc(times, inherited.includes)
	if err != nil || len(times) == 0 {
		return absent, last, err
	}
	last = times[len(times)-1]
	if l.o.Now().Sub(last) <= longestPause(times) {
		return absent, last, nil
	}
	acknowledged, err := store.StateJSON[time.Time](r, state.BackupsStopped)
	if err != nil || acknowledged.Equal(last) {
		return absent, last, err
	}
	return health.BackupsStopped.Because("", "the last was taken at "+display.Time(last)), last, nil
}

// readBackupTimes returns when the latest successful backups began, oldest first. It includes
// backups to a file, which cron takes on the relay's own machine.
func readBackupTimes(r store.Reader) (times []time.Time, _ error) {
	for _, job := range []string{admin.JobBackup, admin.JobBackupFile} {
		last, err := r.LastRun(job, store.OutcomeOK)
		if errors.Is(err, store.ErrNotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}
		runs, err := r.Runs(job, last.ID+1, 2*rhythmBackups)
		if err != nil {
			return nil, err
		}
		for _, run := range runs {
			if run.Outcome == store.OutcomeOK {
				times = append(times, run.StartedAt)
			}
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[max(len(times)-rhythmBackups, 0):], nil
}

// longestPause returns how long the next backup may take to follow those at the given times. It
// allows for one missed run. The usual interval is the second longest, so that a single outage
// does not count.
func longestPause(times []time.Time) time.Duration {
	intervals := sortedIntervals(times)
	if len(intervals) < 2 {
		return longestRoutine
	}
	usual := intervals[len(intervals)-2]
	if usual < shortestRhythm && len(times) < rhythmBackups {
		return longestRoutine
	}
	return max(2*usual+overdueAfter, overdueAge)
}

// sortedIntervals returns the intervals between consecutive times, shortest first.
func sortedIntervals(times []time.Time) (intervals []time.Duration) {
	for i := 1; i < len(times); i++ {
		intervals = append(intervals, times[i].Sub(times[i-1]))
	}
	slices.Sort(intervals)
	return intervals
}

// dismissStoppedBackups ends the condition BackupsStopped, until backups resume and stop again.
func (l *Local) dismissStoppedBackups(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	return l.dismiss(ctx, a, func(tx store.Tx) (health.Condition, error) {
		c, last, err := l.findStoppedBackups(tx)
		if err != nil {
			return c, err
		}
		if !c.Active() {
			return c, fmt.Errorf("%w: the running relay does not report that its backups have stopped", errkind.ErrNotFound)
		}
		return c, store.SetStateJSON(tx, state.BackupsStopped, last)
	})
}
