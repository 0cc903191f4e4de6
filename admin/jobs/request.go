package jobs

import (
	"encoding/json"
	"fmt"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
)

// runRequest is a stored request for a run. Its ID distinguishes it from a later request,
// which a run that had already started must not satisfy.
type runRequest struct {
	ID    string `json:"id"`
	Why   string `json:"why"`
	Tried bool   `json:"tried,omitempty"` // a run has started for it
}

// MarkDue records in tx that a job is due at the scheduler's next poll, regardless of its
// schedule. The request is cleared when a run that started after it succeeds.
func MarkDue(tx store.Tx, job, why string) error {
	return writeRequest(tx, job, runRequest{ID: uuid.NewString(), Why: why})
}

func requestStateName(job string) string { return "job-wanted:" + job }

func writeRequest(tx store.Tx, job string, w runRequest) error {
	return storeio.SetStateJSON(tx, requestStateName(job), w)
}

// readRequest returns the pending request for a job. Its ID is "" if there is none.
func readRequest(r store.Reader, job string) (w runRequest, err error) {
	value, err := storeio.State(r, requestStateName(job))
	if err != nil {
		return w, fmt.Errorf("read the pending request for job %s: %w", job, err)
	}
	if value == nil {
		return w, nil
	}
	if json.Unmarshal(value, &w) == nil && w.ID != "" {
		return w, nil
	}
	// A restore writes the request without this package, and stores only the reason.
	w = runRequest{ID: string(value)}
	if json.Unmarshal(value, &w.Why) != nil || w.Why == "" {
		w.Why = "unknown reason"
	}
	return w, nil
}

// markRequestTried records that a run has started for the job's pending request, and
// returns the request's ID.
func markRequestTried(tx store.Tx, job string) (id string, err error) {
	w, err := readRequest(tx, job)
	if err != nil || w.ID == "" || w.Tried {
		return w.ID, err
	}
	w.Tried = true
	return w.ID, writeRequest(tx, job, w)
}

// completeRequest clears the request with the given ID if its run succeeded, and otherwise
// marks it as tried.
func completeRequest(tx store.Tx, job, id string, ok bool) error {
	if id == "" {
		return nil
	}
	w, err := readRequest(tx, job)
	switch {
	case err != nil || w.ID != id:
		return err
	case ok:
		return tx.SetState(requestStateName(job), nil)
	case !w.Tried:
		w.Tried = true
		return writeRequest(tx, job, w)
	}
	return nil
}
