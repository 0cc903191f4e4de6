package service

import (
	"errors"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// translateError maps a relay error to one of this package's error kinds, keeping its text.
func translateError(err error) error {
	var refusal *relay.Error
	switch {
	case errors.Is(err, relay.ErrBadAction): // a Client returns it as ErrBadRequest
		return &kindError{errors.Join(admin.ErrBadRequest, err), err.Error()}
	case err == nil || admin.Kind(err) != "":
		return err
	case errors.Is(err, store.ErrNotFound):
		return &kindError{admin.ErrNotFound, err.Error()}
	case !errors.As(err, &refusal):
		return err
	}
	switch refusal.Kind {
	case relay.BadRequest:
		return &kindError{admin.ErrBadRequest, err.Error()}
	case relay.Unauthorized, relay.Forbidden, relay.Conflict, relay.TooMany:
		return &kindError{admin.ErrRefused, err.Error()}
	case relay.NotFound:
		return &kindError{admin.ErrNotFound, err.Error()}
	}
	return err // a temporary failure, not a refusal
}

// translateNotFound returns notFound if err is store.ErrNotFound, and otherwise err.
func translateNotFound(err, notFound error) error {
	if errors.Is(err, store.ErrNotFound) {
		return notFound
	}
	return err
}

// kindError is an error that matches kind without adding kind's text to its message.
type kindError struct {
	kind error
	text string
}

func (e *kindError) Error() string { return e.text }

func (e *kindError) Unwrap() error { return e.kind }
