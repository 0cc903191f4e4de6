// Package fault reports the outcome of a relay's own operations to its health monitor.
//
// Reports travel with the logger, so code that can log a failure can also report it. A
// failure makes the relay unhealthy until the same operation is reported to have succeeded.
// Never report a client's bad request.
//
// [Isolate] and [Single] turn a call that hangs or panics into an error.
package fault

import (
	"errors"
	"log/slog"
	"sync/atomic"
)

// Source is a class of operations.
type Source string

// Sources. The comments say what the name of an operation is.
const (
	Request     Source = "request"     // the route
	Store       Source = "store"       // no name; the whole store has failed, and only its probe can end that
	Accept      Source = "accept"      // the listener
	Descriptors Source = "descriptors" // no name
	TokenCheck  Source = "token-check" // no name
	Scheduler   Source = "scheduler"   // no name
	Background  Source = "background"  // a verb and its object
)

// Observer receives reports. err is nil for a success. It must log the failures, must not
// block, and must be safe for concurrent use.
type Observer func(source Source, name string, err error)

// Hub connects loggers to an observer that may be created after them. The zero value has
// no observer.
type Hub struct{ observer atomic.Pointer[Observer] }

// SetObserver passes all later reports to o.
func (h *Hub) SetObserver(o Observer) { h.observer.Store(&o) }

// Logger returns a logger that writes to log and passes reports to h.
func (h *Hub) Logger(log *slog.Logger) *slog.Logger { return slog.New(handler{log.Handler(), h}) }

type handler struct {
	slog.Handler
	hub *Hub
}

func (h handler) WithAttrs(list []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(list), h.hub}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.hub}
}

// Report passes the outcome of an operation to the observer of log, and reports whether
// there is one.
func Report(log *slog.Logger, source Source, name string, err error) (observed bool) {
	h, ok := log.Handler().(handler)
	if !ok {
		return false
	}
	observe := h.hub.observer.Load()
	if observe != nil {
		(*observe)(source, name, err)
	}
	return observe != nil
}

// Task reports the outcome of background work that is retried after a failure. The name is
// a verb and its object, such as "save the rejections". Without an observer, Task logs a
// failure itself.
func Task(log *slog.Logger, name string, err error) {
	if !Report(log, Background, name, err) && err != nil {
		log.Warn("cannot "+name+"; will retry", "err", err)
	}
}

// clientError is an error whose text is meant for a client, such as a *relay.Error.
type clientError interface {
	Fault() error
}

// Cause returns the failure behind an error whose own text is meant for a client, or else err.
func Cause(err error) error {
	var refusal clientError
	if errors.As(err, &refusal) && refusal.Fault() != nil {
		return refusal.Fault()
	}
	return err
}
