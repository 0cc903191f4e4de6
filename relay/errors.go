package relay

import (
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Kind is the category of an [Error]. A transport maps it to its own status codes.
type Kind int

// Kinds of refusal.
const (
	BadRequest   Kind = iota // the request is malformed
	Unauthorized             // the caller is not authenticated
	Forbidden                // the caller is known but not allowed
	NotFound                 // the subject of the request does not exist
	Conflict                 // the request conflicts with the current state
	TooMany                  // a rate limit was exceeded
	Unavailable              // a temporary failure; the caller should retry
)

// Error is a refusal of a request. Code is stable and meant for programs. Text is human-readable.
type Error struct {
	Kind Kind
	Code string
	Text string
	// Reason is an optional stable detail that refines a Code defined by the protocol.
	Reason string
	// At is set if the caller needs the queue's position to recover.
	At *Position
	// RetryAfter is how long the refusal will last, or zero if that is unknown.
	RetryAfter time.Duration
	// ByIssuer is set if the refusal is a denial by the accounts issuer.
	ByIssuer bool

	cause error
	fault error
}

// Position is the store's epoch and the last seq of a target's queue.
type Position struct {
	Epoch string
	Head  int64
}

// Error returns e.Text.
func (e *Error) Error() string { return e.Text }

// Unwrap returns the store's error if e.Code is [CodeStoreUnavailable], and otherwise nil.
func (e *Error) Unwrap() error { return e.cause }

// Fault returns the store's error behind the refusal, or nil if the relay did not fail. Its
// text is for the operator, not for the caller.
func (e *Error) Fault() error { return e.fault }

func newError(k Kind, code, text string) *Error { return &Error{Kind: k, Code: code, Text: text} }

const codeStoreFull = "STORE_FULL"

// CodeStoreUnavailable is the code of an [Error] for [store.ErrUnavailable]. Nothing was
// stored, and the caller should retry.
const CodeStoreUnavailable = "STORE_UNAVAILABLE"

func isStoreFull(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Code == codeStoreFull
}

// storeError converts the store errors that a caller can retry into refusals.
func storeError(err error) error {
	switch {
	case errors.Is(err, store.ErrFull):
		return &Error{Kind: Unavailable, Code: codeStoreFull, Text: "the relay's disk is full; try again later", fault: err}
	case errors.Is(err, store.ErrUnknownOutcome):
		return &Error{Kind: Unavailable, Code: "UNKNOWN_OUTCOME", Text: "the relay cannot tell whether this was stored; send it again", fault: err}
	case errors.Is(err, store.ErrUnavailable):
		if _, converted := errors.AsType[*Error](err); converted {
			return err
		}
		return &Error{Kind: Unavailable, Code: CodeStoreUnavailable, Text: err.Error() + "; try again later", RetryAfter: 2 * time.Second, cause: err, fault: err}
	case errors.Is(err, store.ErrGone):
		return &Error{Kind: Unavailable, Code: "STORE_GONE", Text: "the relay has lost its store; try again later", fault: err}
	case errors.Is(err, store.ErrClosed):
		return newError(Unavailable, "STOPPING", "the relay is stopping; try again later")
	}
	return err
}

func ignoreNotFound(err error) error {
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	return err
}
