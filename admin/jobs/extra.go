package jobs

import (
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
)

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
