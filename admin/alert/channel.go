package alert

import (
	"context"
	"errors"
	"time"
)

// Message is the content of a delivery. It is the same at every attempt, so it always
// splits into the same parts.
type Message struct {
	ID      string    // the delivery's ID, sent to services that have a field for it
	Kind    string    // see Kinds
	Subject string    // what the alert is about, or ""
	Text    string    // may have several lines
	Relay   string    // the relay's public URL or name, or ""
	Alerts  int64     // the number of alerts that it covers, at least 1
	At      time.Time // the time of the first alert
	Parts   int       // the number of parts from Split; 0 means 1
}

// Channel sends messages to one destination. It is safe for concurrent use.
type Channel interface {
	// Name returns the channel's name in the settings.
	Name() string

	// To describes the recipients for lists and logs. It contains no secrets.
	To() string

	// Mark returns an opaque value that changes when the destination changes.
	Mark() string

	// Split divides the message's text into 1 to MaxParts parts, each within the service's
	// limit. The same message always gives the same parts.
	Split(m Message) []string

	// Send sends one part, counted from 0. It returns nil if the service confirmed the part
	// for all recipients, and a *SendError otherwise. It takes at most 15 seconds and never
	// retries, not even in the transport.
	Send(ctx context.Context, m Message, part int, text string) error
}

// MaxParts is the maximum number of parts in a message. Text that does not fit is replaced
// by a count at the end of the last part.
const MaxParts = 20

// Class describes what is known about a part that was not confirmed for all recipients.
type Class int

const (
	// MaybeSent means that the part may have arrived. It is not sent again unless the operator asks.
	MaybeSent Class = iota

	// NotSent means that the part did not arrive, so a retry cannot duplicate it.
	NotSent

	// Fatal means that the service rejected the part permanently.
	Fatal

	// PartlySent means that the part was confirmed for only some recipients.
	PartlySent
)

func (c Class) String() string {
	switch c {
	case NotSent:
		return "not sent"
	case Fatal:
		return "fatal"
	case PartlySent:
		return "partly"
	}
	return "doubtful"
}

// SendError reports why a part was not confirmed for all recipients. Its text is one line
// without secrets, safe to store and show.
type SendError struct {
	Class      Class
	RetryAfter time.Duration // the wait that the service requested, up to an hour; only for NotSent
	Err        error
}

func (e *SendError) Error() string { return e.Err.Error() }
func (e *SendError) Unwrap() error { return e.Err }

func notSent(text string) *SendError  { return &SendError{Class: NotSent, Err: errors.New(text)} }
func doubtful(text string) *SendError { return &SendError{Class: MaybeSent, Err: errors.New(text)} }
func fatal(text string) *SendError    { return &SendError{Class: Fatal, Err: errors.New(text)} }

// ClassOf returns the class of an error from Send. An error that is not a *SendError is MaybeSent.
func ClassOf(err error) Class {
	if e, ok := errors.AsType[*SendError](err); ok {
		return e.Class
	}
	return MaybeSent
}
