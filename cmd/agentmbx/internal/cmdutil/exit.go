package cmdutil

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"github.com/agentmbx/agentmbx/admin"
)

// Exit codes, the same for every command. An error that says nothing else
// about itself is CodeFailed.
const (
	CodeFailed    = 1
	CodeUsage     = 2 // the command line, or a setting out of bounds
	CodeRefused   = 3 // to protect something: a held lock, another key, a file that exists
	CodeNotFound  = 4
	CodeUnhealthy = 5 // the work was done, and what it looked at is not well
)

// ExitCodes is how the help describes them.
const ExitCodes = `Exit codes: 0 success, 1 failure, 2 invalid usage or setting,
3 refused for safety, 4 not found, 5 a check found a problem.`

// ExitError is an error that knows the exit code of the process.
type ExitError struct {
	code int
	err  error
}

func (e *ExitError) Error() string { return e.err.Error() }
func (e *ExitError) Unwrap() error { return e.err }

func Usage(err error) error     { return WithCode(CodeUsage, err) }
func Refused(err error) error   { return WithCode(CodeRefused, err) }
func NotFound(err error) error  { return WithCode(CodeNotFound, err) }
func Unhealthy(err error) error { return WithCode(CodeUnhealthy, err) }

// WithCode returns nil for nil, so that a call's error can be handed through.
func WithCode(code int, err error) error {
	if err == nil {
		return nil
	}
	return &ExitError{code, err}
}

// AdminError adds the exit code that matches an error of the admin API.
func AdminError(err error) error {
	switch {
	case errors.Is(err, admin.ErrBadRequest):
		return Usage(err)
	case admin.Kind(err) == "REFUSED":
		return Refused(err)
	case admin.Kind(err) == "NOT_FOUND":
		return NotFound(err)
	case admin.Kind(err) == "UNHEALTHY":
		return Unhealthy(err)
	}
	return err
}

// OneLine puts an error on one line: some of cobra's, and joined ones, have more.
func OneLine(err error) string {
	lines := strings.FieldsFunc(err.Error(), func(r rune) bool { return r == '\n' || r == '\r' })
	for i, l := range lines {
		lines[i] = strings.TrimSpace(l)
	}
	return strings.Join(slices.Compact(lines), "; ") // a call and the Close after it may report the same failure
}

// ExitCode returns the code for err, 0 for nil.
func ExitCode(err error) int {
	var e *ExitError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &e):
		return e.code
	}
	return CodeFailed
}

// AddressError adds the next step to an error from listening on an address.
func AddressError(err error, setting string) error {
	switch {
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%w: this machine has no such address: choose another %s", err, setting)
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%w: stop the process that is using it, or choose another %s", err, setting)
	}
	return fmt.Errorf("%w: choose another %s", err, setting)
}
