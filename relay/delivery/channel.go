package delivery

import (
	"context"
	"errors"
	"time"
)

// Message is what a channel tells people. It is the same at each attempt, so
// that its parts are.
type Message struct {
	ID      string    // of the delivery; goes along where a platform has a place for it
	Kind    string    // see Kinds
	Subject string    // what it is about, or ""
	Text    string    // may be of many lines
	Relay   string    // which relay speaks: its public URL or name, or ""
	Alerts  int64     // it tells of, 1 or more
	At      time.Time // when the first of them happened
	Parts   int       // how many Split made of it; 0 is 1
}

// Channel sends to one place. Safe for concurrent use.
type Channel interface {
	// Name is the channel's in the settings.
	Name() string

	// To says whom it reaches, without secrets, for lists and logs.
	To() string

	// Mark is another one when the channel reaches another place, and says nothing
	// else of it.
	Mark() string

	// Split returns the text of the message in parts, in order, each within the
	// platform's bounds: 1 to MaxParts, and the same for the same message.
	Split(m Message) []string

	// Send sends one part, counted from 0. It returns nil when the platform
	// confirmed it for all whom it is for, and a *SendError for everything else.
	// It takes 15 s at most and tries once: nothing under it sends again by itself.
	Send(ctx context.Context, m Message, part int, text string) error
}

// MaxParts is how many parts a message has at most. What does not fit is counted
// at the end of the last one.
const MaxParts = 20

// Class says what is known of a part that was not confirmed for all.
type Class int

const (
	// Doubtful: it may have arrived. Only a person can tell, so it is never sent
	// again by itself.
	Doubtful Class = iota

	// NotSent: it provably did not arrive. Sending again makes no duplicate.
	NotSent

	// Fatal: it did not arrive, and the platform says that it never will.
	Fatal

	// Partly: it was confirmed, but not for everybody whom it is for.
	Partly
)

func (c Class) String() string {
	switch c {
	case NotSent:
		return "not sent"
	case Fatal:
		return "fatal"
	case Partly:
		return "partly"
	}
	return "doubtful"
}

// SendError is why a part was not confirmed, or not for all. Its text is for people
// and lists: one line, and nothing of a channel's secrets.
type SendError struct {
	Class      Class
	RetryAfter time.Duration // the platform's wish, 0 to an hour; only with NotSent
	Err        error
}

func (e *SendError) Error() string { return e.Err.Error() }
func (e *SendError) Unwrap() error { return e.Err }

func notSent(text string) *SendError  { return &SendError{Class: NotSent, Err: errors.New(text)} }
func doubtful(text string) *SendError { return &SendError{Class: Doubtful, Err: errors.New(text)} }
func fatal(text string) *SendError    { return &SendError{Class: Fatal, Err: errors.New(text)} }

// ClassOf is the class of an error of Send. Whatever is no *SendError is Doubtful.
func ClassOf(err error) Class {
	if e, ok := errors.AsType[*SendError](err); ok {
		return e.Class
	}
	return Doubtful
}
