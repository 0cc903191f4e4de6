// Package errkind has the kinds of error that admin calls, backups and commands share. A kind
// crosses the admin API, and decides a command's exit code.
//
// Code that detects a failure wraps its kind, or uses [With] to keep the kind's text out of the
// message. The errors of other packages get their kinds from a [Rule].
package errkind

import (
	"errors"
	"fmt"
)

// Kind says why an operation failed. A kind is itself an error, so "%w" gives it to another error,
// and [errors.Is] tests for it.
type Kind string

// The kinds of error. Their texts start many messages.
const (
	None          Kind = ""            // the kind of nil
	ErrFailed     Kind = "failed"      // anything unexpected
	ErrBadRequest Kind = "bad request" // an invalid argument, command line or setting
	ErrRefused    Kind = "refused"     // a safety check or the caller's access forbids it
	ErrNotFound   Kind = "not found"   // the store, host or other subject does not exist
	ErrUnhealthy  Kind = "unhealthy"   // a check ran and found a problem
	ErrTimeout    Kind = "timed out"   // nothing arrived within --timeout
)

func (k Kind) Error() string { return string(k) }

// kindError adds a kind to an error, and nothing to its text.
type kindError struct {
	kind Kind
	err  error
}

func (e *kindError) Error() string { return e.err.Error() }
func (e *kindError) Unwrap() error { return e.err }

func (e *kindError) Is(target error) bool { return target == e.kind }

// With gives err a kind, which overrides any that it has. It returns nil if err is nil.
func With(kind Kind, err error) error {
	if err == nil {
		return nil
	}
	return &kindError{kind, err}
}

// Errorf is [With] for an error that [fmt.Errorf] formats.
func Errorf(kind Kind, format string, args ...any) error {
	return With(kind, fmt.Errorf(format, args...))
}

// Usage is [With] for [ErrBadRequest].
func Usage(err error) error { return With(ErrBadRequest, err) }

// Refused is [With] for [ErrRefused].
func Refused(err error) error { return With(ErrRefused, err) }

// NotFound is [With] for [ErrNotFound].
func NotFound(err error) error { return With(ErrNotFound, err) }

// Unhealthy is [With] for [ErrUnhealthy].
func Unhealthy(err error) error { return With(ErrUnhealthy, err) }

// Of returns the kind of err: the last that [With] gave it, or else one that it wraps, or else [ErrFailed].
func Of(err error) Kind {
	if err == nil {
		return None
	}
	if e, ok := errors.AsType[*kindError](err); ok {
		return e.kind
	}
	if kind, ok := errors.AsType[Kind](err); ok {
		return kind
	}
	return ErrFailed
}

// IsSet reports whether [With] gave err a kind.
func IsSet(err error) bool {
	_, ok := errors.AsType[*kindError](err)
	return ok
}
