package admin

import (
	"errors"
	"io/fs"
	"slices"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/internal/errkind"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// Kinds of error that callers can test for with [errors.Is], on a local or a remote
// [API]. Any other error is an unexpected failure.
var (
	ErrBadRequest = errkind.ErrBadRequest // the arguments are invalid
	ErrRefused    = errkind.ErrRefused    // a safety check or the caller's access forbids the call
	ErrNotFound   = errkind.ErrNotFound   // the host, item or other subject does not exist
	ErrUnhealthy  = errkind.ErrUnhealthy  // a check ran and found a problem
)

// Kind returns the code that represents err in the admin API: BAD_REQUEST, REFUSED,
// NOT_FOUND, UNHEALTHY, or UNAVAILABLE for store.ErrUnavailable, which is worth a retry. It
// returns "" for any other error.
func Kind(err error) string {
	for _, k := range errorKinds {
		if slices.ContainsFunc(k.errs, func(target error) bool { return errors.Is(err, target) }) {
			return k.code
		}
	}
	return ""
}

// ErrorOfKind is the inverse of [Kind]. It returns an error with the given text that matches
// the kind that code names.
func ErrorOfKind(code, text string) error {
	for _, k := range errorKinds {
		if k.code == code {
			return &kindError{k.errs[0], text}
		}
	}
	return errors.New(text)
}

var errorKinds = []struct {
	code string
	errs []error // the first is the kind's sentinel error
}{
	{"BAD_REQUEST", []error{ErrBadRequest, relay.ErrBadAction, backup.ErrEncrypted, alert.ErrVerdict}},
	{"REFUSED", []error{ErrRefused, store.ErrRunning, relay.ErrDetached, backup.ErrExists, backup.ErrRefused, alert.ErrSending, alert.ErrResolved}},
	{"NOT_FOUND", []error{ErrNotFound, jobs.ErrNoJob, jobs.ErrNoRun, fs.ErrNotExist, alert.ErrNoChannel}},
	{"UNHEALTHY", []error{ErrUnhealthy, backup.ErrBad}},
	{"UNAVAILABLE", []error{store.ErrUnavailable}},
}

// kindError is an error that matches kind without adding kind's text to its message.
type kindError struct {
	kind error
	text string
}

func (e *kindError) Error() string { return e.text }

func (e *kindError) Unwrap() error { return e.kind }
