package jobs

import (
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
