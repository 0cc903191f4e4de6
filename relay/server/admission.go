package server

import (
	"container/list"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay"
)

// Past its capacity, the server refuses requests before it spends any work on them. It measures how
// long requests queue, and so needs no setting. See docs/reference/limits.md.

// priority is the queueing delay at which a kind of request is refused. Zero means never.
type priority time.Duration

const (
	deferrable  = priority(250 * time.Millisecond)
	newSession  = priority(500 * time.Millisecond)
	ordinary    = priority(time.Second)
	established = priority(3 * time.Second)
	essential   = priority(0)
)

// priorities lists the routes that are not ordinary.
var priorities = map[string]priority{
	"POST /v2/relay/rotations/lookup": deferrable,
	"GET /v2/relay/info":              newSession,

	"GET /v2/relay/items": established, "GET /v1/relay/messages": established,
	// These complete a session that was admitted, which would otherwise start again.
	"POST /v2/relay/enc-key": established, "POST /v1/relay/enc-key": established, "POST /v2/relay/senders": established, "POST /v2/relay/rotations": established,
	// Installed hosts wait for minutes after a refused enrolment, even one that renews their session.
	"POST /v1/relay/challenge": established, "POST /v1/relay/enrol": established,

	"POST /v2/relay/ack": essential, "POST /v1/relay/ack": essential,
	"POST /v2/relay/rotate": essential, "POST /v2/relay/deny": essential, // these can shut out a thief
	"GET /healthz": essential, "HEAD /healthz": essential, "GET /readyz": essential, "HEAD /readyz": essential,
	"GET /metrics": essential, "HEAD /metrics": essential, "GET /v2/relay/move": essential,
}

// oneKeyLookup is the most bytes of a lookup of one key, by which a host checks its own rotations. If
// that were refused, the host would publish them all.
const oneKeyLookup = 100

func (c *call) priority() priority {
	p, listed := priorities[c.r.Method+" "+c.path]
	switch {
	case !listed:
		return ordinary
	case p == newSession && len(c.r.Header["X-Mbx-Sig"]) == 0: // a check of the public URL
		return essential
	case p == deferrable && 0 <= c.r.ContentLength && c.r.ContentLength <= oneKeyLookup:
		return established
	}
	return p
}

const (
	// minWorking is how many requests the server must be working on before it refuses any. With fewer,
	// a delay has another cause, such as stalled clients, and a refusal would only waste capacity.
	minWorking = 8
	// longQueue is the position of the request whose age shows a queue inside the server. A smaller number
	// of clients can only slow each other down.
	longQueue = 128
	// lateFor is how long delays must continue before the first refusal, so that a single pause causes none.
	lateFor = time.Second
	// exceptionGap is the time between two new sessions, or two lookups, that are admitted despite a delay,
	// so that none waits for ever.
	exceptionGap = 20 * time.Millisecond
)

// Each refused request gets a later time to return than the one before, so that hosts come back at an even pace.
const (
	retryGap      = 5 * time.Millisecond
	minRetryAfter = time.Second
	maxRetryAfter = 15 * time.Second
)

// admission decides which requests to refuse. It uses the system clock. Safe for concurrent use.
type admission struct {
	mu                       sync.Mutex
	working                  list.List // when work on each request began, oldest first
	firstLate, lastLate      time.Time
	lastException, lastRetry map[priority]time.Time
}

func newAdmission() *admission {
	return &admission{lastException: map[priority]time.Time{}, lastRetry: map[priority]time.Time{}}
}

// retryAfter returns how long a refused request should wait.
func (a *admission) retryAfter(p priority) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	wait := min(max(time.Until(a.lastRetry[p])+retryGap, minRetryAfter), maxRetryAfter)
	a.lastRetry[p] = time.Now().Add(wait)
	return wait
}

// admit reports whether to serve a request, and whether the server is overloaded. queued returns how long
// the request has waited to be read.
func (a *admission) admit(p priority, queued func() time.Duration) (admitted, overloaded bool) {
	if a.countWorking() < minWorking {
		return true, false
	}
	delay := queued()
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	delay = max(delay, a.innerDelay(now))
	if delay < time.Duration(deferrable) {
		return true, false
	}
	if now.Sub(a.lastLate) > lateFor {
		a.firstLate = now
	}
	a.lastLate = now
	if now.Sub(a.firstLate) < lateFor {
		return true, false
	}
	if p == essential || delay < time.Duration(p) {
		return true, true
	}
	if p <= newSession && now.Sub(a.lastException[p]) >= exceptionGap {
		a.lastException[p] = now
		return true, true
	}
	return false, true
}

func (a *admission) countWorking() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.working.Len()
}

// innerDelay returns the time for which at least longQueue requests have been inside the server.
func (a *admission) innerDelay(now time.Time) time.Duration {
	if a.working.Len() < longQueue {
		return 0
	}
	e := a.working.Front()
	for range longQueue - 1 {
		e = e.Next()
	}
	return now.Sub(e.Value.(time.Time))
}

// isLate reports whether requests are queueing at present.
func (a *admission) isLate() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return time.Since(a.lastLate) <= lateFor
}

// admit returns the handler for a new request: the route's, or one that refuses it.
func (c *call) admit() func(*call) error {
	admitted, overloaded := c.admission.admit(c.priority(), c.conn.Queued)
	if overloaded {
		c.relay.RecordOverload()
	}
	if !admitted {
		return (*call).refuseOverloaded
	}
	c.startWork()
	return c.findHandler()
}

func (c *call) refuseOverloaded() error {
	c.shed = true
	if n, due := c.refusals.sample(c.now()); due {
		c.log.Warn("overloaded: refusing requests with 503", "requests", n)
	}
	return &relay.Error{Kind: relay.Unavailable, Code: "BUSY", Text: "the relay is overloaded; try again later", RetryAfter: c.admission.retryAfter(c.priority())}
}

// startWork records that the request waits for the server, and not for its client, for memory or for mail.
func (c *call) startWork() {
	c.admission.mu.Lock()
	defer c.admission.mu.Unlock()
	c.working = c.admission.working.PushBack(time.Now())
}

// pauseWork undoes startWork, if that was called, until resume is.
func (c *call) pauseWork() (resume func()) {
	if c.working == nil {
		return func() {}
	}
	c.stopWork()
	return c.startWork
}

func (c *call) stopWork() {
	if c.working == nil {
		return
	}
	c.admission.mu.Lock()
	defer c.admission.mu.Unlock()
	c.admission.working.Remove(c.working)
	c.working = nil
}
