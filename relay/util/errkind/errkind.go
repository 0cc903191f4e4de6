// Package errkind gives an error a kind, such as a refusal or a missing object.
//
// Code that detects a failure wraps it with the function for its kind. The errors of other
// packages get their kinds from a [Rule]. Only cmdutil.ExitCode turns a kind into
// an exit code.
package errkind

import "errors"

// ErrNotFound is admin.ErrNotFound, for the packages that admin imports.
var ErrNotFound = errors.New("not found")

// Kind says why a command failed.
type Kind int

// The kinds of error.
const (
	KindNone      Kind = iota // no error
	KindFailed                // anything unexpected
	KindUsage                 // an invalid command line or setting
	KindRefused               // a safety check failed, as for a held lock or a wrong key
	KindNotFound              // the store, host or other subject does not exist
	KindUnhealthy             // a check ran and found a problem
	KindTimeout               // nothing arrived within --timeout
)

// kindError adds a kind to an error, and nothing to its text.
type kindError struct {
	kind Kind
	err  error
}

func (e *kindError) Error() string { return e.err.Error() }
func (e *kindError) Unwrap() error { return e.err }

// With gives err a kind, which overrides any that it has. It returns nil if err is nil.
func With(kind Kind, err error) error {
	if err == nil {
		return nil
	}
	return &kindError{kind, err}
}

// Usage is [With] for [KindUsage].
func Usage(err error) error { return With(KindUsage, err) }

// Refused is [With] for [KindRefused].
func Refused(err error) error { return With(KindRefused, err) }

// NotFound is [With] for [KindNotFound].
func NotFound(err error) error { return With(KindNotFound, err) }

// Unhealthy is [With] for [KindUnhealthy].
func Unhealthy(err error) error { return With(KindUnhealthy, err) }

// Of returns the kind of err. An error that was given none has [KindFailed].
func Of(err error) Kind {
	if err == nil {
		return KindNone
	}
	if e, ok := errors.AsType[*kindError](err); ok {
		return e.kind
	}
	return KindFailed
}

// IsSet reports whether err was given a kind.
func IsSet(err error) bool {
	_, ok := errors.AsType[*kindError](err)
	return ok
}
