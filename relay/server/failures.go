package server

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// reportOutcome reports a failure of the relay, or a success, for the request's endpoint. A
// refusal is neither.
func (c *call) reportOutcome() {
	succeeded := c.status < 300 && !c.truncated
	switch {
	case c.failure != nil && c.path == "/readyz": // it reads nothing but the store's general state
		fault.Report(c.log, fault.Store, "", c.failure)
	case c.failure != nil || succeeded:
		fault.Report(c.log, fault.Request, c.endpoint().label, c.failure)
	}
}

// logFault records and logs err if it is a failure of the relay, and not a refusal or a disconnect.
func (c *call) logFault(err error) {
	_, isHTTP := errors.AsType[*httpError](err)
	refusal, isRefusal := errors.AsType[*relay.Error](err)
	switch {
	case isHTTP:
	case isRefusal && refusal.Code == relay.CodeStoreUnavailable:
		c.logOutage(err)
	case isRefusal:
		c.failure = refusal.Fault()
		if c.failure != nil && !errors.Is(c.failure, store.ErrFull) { // the store logs a full disk
			c.logFailure(c.failure)
		}
	case !c.isCancellation(err):
		c.logFailure(err)
	}
}

// isCancellation reports whether err only shows that the client has closed its connection.
func (c *call) isCancellation(err error) bool {
	return errors.Is(err, context.Canceled) && c.ctx.Err() != nil
}

// logOutage logs a sample of the requests that fail while the database is unavailable.
func (c *call) logOutage(err error) {
	c.failure = fault.Cause(err)
	if n, due := c.outages.sample(c.now()); due {
		c.log.Warn("requests are failing with 503", "requests", n, "err", err)
	}
}

// logFailure logs a sample of the requests that fail for any other reason.
func (c *call) logFailure(err error) {
	c.failure = err
	if n, due := c.failures.sample(c.now()); due {
		c.log.Error("request failed", "id", c.id, "method", c.logMethod(), "path", c.logPath(), "requests", n, "err", err)
	}
}

// failureLogEvery is the least time between two log lines about one class of failures.
const failureLogEvery = 30 * time.Second

// failureLog limits the log lines about one class of failures.
type failureLog struct {
	failed   atomic.Int64 // requests since the last line
	loggedAt atomic.Int64 // Unix milliseconds
}

// sample counts a failure. If a line is due, it returns how many failures that line covers.
func (l *failureLog) sample(now time.Time) (n int64, due bool) {
	n, last := l.failed.Add(1), l.loggedAt.Load()
	if due = now.Sub(time.UnixMilli(last)).Abs() >= failureLogEvery && l.loggedAt.CompareAndSwap(last, now.UnixMilli()); due {
		l.failed.Add(-n)
	}
	return n, due
}
