package jobs

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// runRequest is a stored request for a run. Its ID distinguishes it from a later request,
// which a run that had already started must not satisfy.
type runRequest struct {
	ID    string `json:"id"`
	Why   string `json:"why"`
	Tried bool   `json:"tried,omitempty"` // a run has started for it

	PostponedTo time.Time `json:"postponed_to,omitzero"` // see Runner.Postpone
}

// MarkDue records in tx that a job is due at the scheduler's next poll, regardless of its
// schedule. The request is cleared when a run that started after it succeeds.
func MarkDue(tx store.Tx, job, why string) error {
	pending, err := readRequest(tx, job)
	if err != nil {
		return err
	}
	return writeRequest(tx, job, runRequest{ID: uuid.NewString(), Why: why, PostponedTo: pending.PostponedTo})
}

// Wanted returns the reason of a job's pending request, or "" if there is none.
func Wanted(r store.Reader, job string) (why string, err error) {
	request, err := readRequest(r, job)
	return request.Why, err
}

// Withdraw clears a job's pending request, so that the scheduler does not retry a run that fails.
func Withdraw(tx store.Tx, job string) error { return tx.SetState(requestStateName(job), nil) }

func requestStateName(job string) string { return state.JobRequest + job }

func writeRequest(tx store.Tx, job string, request runRequest) error {
	return store.SetStateJSON(tx, requestStateName(job), request)
}

// readRequest returns the pending request for a job. Its ID is "" if there is none.
func readRequest(r store.Reader, job string) (request runRequest, err error) {
	value, err := store.State(r, requestStateName(job))
	if err != nil {
		return request, fmt.Errorf("read the pending request for job %s: %w", job, err)
	}
	if value == nil {
		return request, nil
	}
	if json.Unmarshal(value, &request) == nil && request.ID != "" {
		return request, nil
	}
	// A restore writes the request without this package, and stores only the reason.
	request = runRequest{ID: string(value)}
	if json.Unmarshal(value, &request.Why) != nil || request.Why == "" {
		request.Why = "unknown reason"
	}
	return request, nil
}

// markRequestTried records that a run has started for the job's pending request, and
// returns the request's ID.
func markRequestTried(tx store.Tx, job string) (id string, err error) {
	request, err := readRequest(tx, job)
	if err != nil || request.ID == "" || request.Tried {
		return request.ID, err
	}
	request.Tried = true
	return request.ID, writeRequest(tx, job, request)
}

// completeRequest clears the request with the given ID if its run succeeded, and otherwise
// marks it as tried.
func completeRequest(tx store.Tx, job, id string, ok bool) error {
	if id == "" {
		return nil
	}
	request, err := readRequest(tx, job)
	switch {
	case err != nil || request.ID != id:
		return err
	case ok:
		return Withdraw(tx, job)
	case !request.Tried:
		request.Tried = true
		return writeRequest(tx, job, request)
	}
	return nil
}
