package jobs

import (
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
)

// refusedDetail starts the stored detail of a refused run; see Options.Refused. It is stored
// data, and the only sign in a row, because the store has no such outcome.
const refusedDetail = "the request was not carried out: "

func wasRefused(row store.Run) bool {
	return row.Outcome == store.OutcomeFailed && strings.HasPrefix(row.Detail, refusedDetail)
}

// storedDetail returns the detail for the run's row. The caller must hold Runner.mu.
func (l *localRun) storedDetail() string {
	if l.refused {
		return truncateDetail(refusedDetail + l.run.Detail)
	}
	if l.task.Extra && l.run.Outcome == store.OutcomeOK {
		return truncateDetail(extraDetail + l.run.Detail)
	}
	return l.run.Detail
}

// lastUnrefused is like store.Reader.LastRun, but skips refused runs. It need not find a run
// that is older than lastOK.
func lastUnrefused(rd store.Reader, job, outcome string, lastOK int64) (store.Run, error) {
	last, err := rd.LastRun(job, outcome)
	if err != nil || !wasRefused(last) || last.ID < lastOK {
		return last, err
	}
	return findEarlier(rd, last, func(row store.Run) bool { return row.Outcome == outcome && !wasRefused(row) })
}

// extraDetail starts the stored detail of a successful run that has set Task.Extra. It is stored data.
const extraDetail = "outside the schedule: "

// advancesSchedule reports whether the job's next scheduled time counts from row.
func advancesSchedule(row store.Run) bool {
	return row.Outcome == store.OutcomeOK && !strings.HasPrefix(row.Detail, extraDetail)
}

// LastRegularSuccess returns the run from which a job's next scheduled time counts, or store.ErrNotFound.
func LastRegularSuccess(r store.Reader, job string) (store.Run, error) {
	last, err := r.LastRun(job, store.OutcomeOK)
	if err != nil || advancesSchedule(last) {
		return last, err
	}
	return findEarlier(r, last, advancesSchedule)
}

// findEarlier returns the newest matching run of a job before last, or store.ErrNotFound.
func findEarlier(r store.Reader, last store.Run, match func(store.Run) bool) (store.Run, error) {
	earlier, err := r.Runs(last.Job, last.ID, keepRuns)
	if err != nil {
		return store.Run{}, err
	}
	i := slices.IndexFunc(earlier, match)
	if i < 0 {
		return store.Run{}, store.ErrNotFound
	}
	return earlier[i], nil
}
