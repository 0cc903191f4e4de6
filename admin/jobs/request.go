package jobs

import (
	"encoding/json"
	"fmt"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/admin/internal/storeio"
	"github.com/agentmbx/agentmbx/relay/store"
)

// runRequest is a wish for a run, as the store keeps it. Its id tells it from a
// later one, which the success of a run that had begun before does not fulfil.
type runRequest struct {
	ID    string `json:"id"`
	Why   string `json:"why"`
	Tried bool   `json:"tried,omitempty"` // a run was begun for it
}

// Want makes a job due at the scheduler's next look, in the transaction tx,
// whatever its schedule says. The next success of a run that begins after it
// clears it.
func Want(tx store.Tx, job, why string) error {
	return writeRequest(tx, job, runRequest{ID: uuid.NewString(), Why: why})
}

func requestStateName(job string) string { return "job-wanted:" + job }

func writeRequest(tx store.Tx, job string, w runRequest) error {
	return storeio.SetStateJSON(tx, requestStateName(job), w)
}

// readRequest answers the wish for a run of a job; its id is "" when there is none.
func readRequest(r store.Reader, job string) (w runRequest, err error) {
	value, err := storeio.State(r, requestStateName(job))
	if err != nil {
		return w, fmt.Errorf("read the pending request for job %s: %w", job, err)
	}
	if value == nil || json.Unmarshal(value, &w) == nil && w.ID != "" {
		return w, nil
	}
	// Who writes it without this package (a restore) says only why.
	w = runRequest{ID: string(value)}
	if json.Unmarshal(value, &w.Why) != nil || w.Why == "" {
		w.Why = "unknown reason"
	}
	return w, nil
}

// markRequestTried notes that a run has begun, and answers the wish it is for.
func markRequestTried(tx store.Tx, job string) (id string, err error) {
	w, err := readRequest(tx, job)
	if err != nil || w.ID == "" || w.Tried {
		return w.ID, err
	}
	w.Tried = true
	return w.ID, writeRequest(tx, job, w)
}

// completeRequest clears the wish that a run was for, or notes that it was not granted.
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
