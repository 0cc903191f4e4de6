package api

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// codeUnknownOutcome is the error code for a change that may or may not have been stored.
const codeUnknownOutcome = "UNKNOWN_OUTCOME"

// outcomeError is the error of a change that was sent, but got no definite response. It
// matches store.ErrUnknownOutcome.
type outcomeError struct{ cause error }

func (e outcomeError) Unwrap() []error { return []error{e.cause, store.ErrUnknownOutcome} }

func (e outcomeError) Error() string {
	cause := e.cause.Error()
	if errors.Is(e.cause, context.Canceled) {
		cause = "interrupted"
	}
	return cause + ": the change may have been applied; before you retry, check that relay's log with agentmbx relay admin log"
}

// ExplainOutcome adds to err that the change may have been applied and how to check, if a
// commit in this process has an unknown outcome. A [Client] does that itself.
func ExplainOutcome(err error) error {
	cause := err
	if refusal, ok := errors.AsType[*relay.Error](err); ok {
		cause = refusal.Fault()
	}
	if errors.Is(cause, store.ErrUnknownOutcome) && !errors.As(err, new(outcomeError)) {
		return outcomeError{err}
	}
	return err
}

// isChange reports whether a request is neither a read, a dry run nor the start of an upload,
// all of which are safe to repeat.
func isChange(method, path string, body []byte) bool {
	if method == http.MethodGet || path == "/v1/diagnostics" || path == beginUpload.path || strings.HasSuffix(path, "/dry-run") {
		return false
	}
	var q struct {
		DryRun bool `json:"dry_run"`
	}
	return json.Unmarshal(body, &q) != nil || !q.DryRun
}

// isDefiniteFailure reports whether an error response shows that the call failed. A proxy's
// 5xx does not, because the proxy may have forwarded the request.
func isDefiniteFailure(status int, body []byte) bool {
	var failure errorResponse
	_ = json.Unmarshal(body, &failure) // it stays empty unless the relay wrote the body
	switch {
	case failure.Code == codeUnknownOutcome:
		return false
	case status == http.StatusInternalServerError:
		return failure.Error != ""
	case status == http.StatusServiceUnavailable:
		return failure.Code == "UNAVAILABLE"
	}
	return status < http.StatusInternalServerError
}
