package cmdutil

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"github.com/agentmbx/agentmbx/admin"
)

// Exit codes shared by all commands. An error without a code exits with CodeFailed.
const (
	CodeFailed    = 1
	CodeUsage     = 2 // invalid command line or setting
	CodeRefused   = 3 // a safety check failed, as for a held lock or a wrong key
	CodeNotFound  = 4
	CodeUnhealthy = 5 // the command ran and found a problem
	CodeTimeout   = 6 // nothing arrived within --timeout
)

// ExitCodes describes the exit codes in help text.
const ExitCodes = `Exit codes: 0 success, 1 failure, 2 invalid usage or setting,
3 refused for safety, 4 not found, 5 a check found a problem, 6 no mail within --timeout.`

// ExitError is an error with a process exit code.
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

// WithCode attaches an exit code to err. It returns nil if err is nil.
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

// OneLine returns the text of err on one line. Joined errors and some of cobra's span several.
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
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("%w: a port below 1024 requires the capability CAP_NET_BIND_SERVICE: grant it, or choose another %s", err, setting)
	}
	return fmt.Errorf("%w: choose another %s", err, setting)
}
