// Package errkind defines the kinds of error that package admin exports, so that its
// internal packages can return them too.
package errkind

import "errors"

// Package admin documents each kind.
var (
	ErrBadRequest = errors.New("bad request")
	ErrRefused    = errors.New("refused")
	ErrNotFound   = errors.New("not found")
	ErrUnhealthy  = errors.New("unhealthy")
)
