// Package errkind defines the kinds of error that package admin exports, so that its
// internal packages can return them too.
package errkind

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Package admin documents each kind.
var (
	ErrBadRequest = errors.New("bad request")
	ErrRefused    = errors.New("refused")
	ErrNotFound   = errkind.ErrNotFound
	ErrUnhealthy  = errors.New("unhealthy")
)
