package cmdutil

import (
	"errors"
	"fmt"
	"syscall"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Exit codes shared by all commands. Package errkind describes the kind of error behind each.
const (
	CodeFailed    = 1
	CodeUsage     = 2
	CodeRefused   = 3
	CodeNotFound  = 4
	CodeUnhealthy = 5
	CodeTimeout   = 6
)

// ExitCodes describes the exit codes in help text.
const ExitCodes = `Exit codes: 0 success, 1 failure, 2 invalid usage or setting,
3 refused for safety, 4 not found, 5 a check found a problem, 6 no mail, or none within --timeout.`

// ExitCode returns the exit code for the kind of err, or 0 for nil.
func ExitCode(err error) int {
	switch errkind.Of(err) {
	case errkind.None:
		return 0
	case errkind.ErrBadRequest:
		return CodeUsage
	case errkind.ErrRefused:
		return CodeRefused
	case errkind.ErrNotFound:
		return CodeNotFound
	case errkind.ErrUnhealthy:
		return CodeUnhealthy
	case errkind.ErrTimeout:
		return CodeTimeout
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
