package service

import (
	"errors"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// translateError gives a relay error its kind.
func translateError(err error) error {
	var refusal *relay.Error
	switch {
	case errors.Is(err, relay.ErrBadAction): // a Client returns it as ErrBadRequest
		return errkind.Usage(err)
	case err == nil || admin.Kind(err) != "":
		return err
	case errors.Is(err, store.ErrNotFound):
		return errkind.NotFound(err)
	case !errors.As(err, &refusal):
		return err
	}
	switch refusal.Kind {
	case relay.BadRequest:
		return errkind.Usage(err)
	case relay.Unauthorized, relay.Forbidden, relay.Conflict, relay.TooMany:
		return errkind.Refused(err)
	case relay.NotFound:
		return errkind.NotFound(err)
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
