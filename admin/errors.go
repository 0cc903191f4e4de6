package admin

import (
	"errors"
	"io/fs"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// errorKinds lists the kinds of error that cross the admin API, on a local or a remote [API]. Any
// other error is an unexpected failure.
var errorKinds = []struct {
	code string
	errs []error // the first is the kind; the others are errors that lack it
}{
	{"BAD_REQUEST", []error{errkind.ErrBadRequest, relay.ErrBadAction, backup.ErrEncrypted, alert.ErrVerdict}},
	{"REFUSED", []error{errkind.ErrRefused, store.ErrRunning, relay.ErrDetached, backup.ErrExists, alert.ErrSending, alert.ErrResolved}},
	{"NOT_FOUND", []error{errkind.ErrNotFound, jobs.ErrNoJob, jobs.ErrNoRun, fs.ErrNotExist, alert.ErrNoChannel}},
	{"UNHEALTHY", []error{errkind.ErrUnhealthy, backup.ErrBad}},
	{"UNAVAILABLE", []error{store.ErrUnavailable}}, // worth a retry
}

// Kind returns the code that represents err in the admin API: BAD_REQUEST, REFUSED, NOT_FOUND,
// UNHEALTHY or UNAVAILABLE. It returns "" for any other error.
func Kind(err error) string {
	if errkind.IsSet(err) && !errors.Is(err, store.ErrUnavailable) {
		err = errkind.Of(err) // it overrides the errors that it wraps
	}
	for _, k := range errorKinds {
		if errkind.IsAnyOf(k.errs...)(err) {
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
			return &codedError{k.errs[0], text}
		}
	}
	return errors.New(text)
}

// codedError matches its kind, without adding the kind's text to its own.
type codedError struct {
	kind error
	text string
}

func (e *codedError) Error() string { return e.text }
func (e *codedError) Unwrap() error { return e.kind }

// ErrUnknownRoute means that the relay's version lacks a call. It has no kind, but a retry cannot help.
var ErrUnknownRoute = errors.New("this relay's version does not support this feature: upgrade it, and restart it")
