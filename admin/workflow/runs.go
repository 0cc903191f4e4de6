package workflow

import (
	"errors"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/store"
)

// RunError returns the error of a run that has failed, or nil. It has the text and the kind that
// the run records, and also matches the job's own error if the job ran in this process.
func RunError(run jobs.Run) error {
	if run.Outcome == "" || run.Outcome == store.OutcomeOK {
		return nil
	}
	return runError{admin.ErrorOfKind(run.Code, run.Detail), run.Err}
}

type runError struct{ recorded, cause error }

func (e runError) Error() string { return e.recorded.Error() }
func (e runError) Unwrap() error { return errors.Join(e.recorded, e.cause) }
