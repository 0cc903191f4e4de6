package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// Limits of a delay, before its jitter.
const (
	minDelay     = 2 * time.Second
	maxDownDelay = 30 * time.Second
	maxBusyDelay = time.Minute

	// MaxRetryAfter limits a relay's Retry-After, because its operator may end the cause sooner.
	MaxRetryAfter = 5 * time.Minute
)

// Cause is what the response to a failed request says about the next one.
type Cause struct {
	Busy  bool          // the relay has too much to do, so a retry adds to the problem
	After time.Duration // the Retry-After header of a 429 or a 503, or 0

	TimedOut bool // the request has taken longer than a delay would
	NoRelay  bool // a proxy has responded, because it could not reach the relay
	Declined bool // the relay itself has responded with BUSY, MAINTENANCE or 429, so it is running as before
}

// AsksForPause reports whether the relay has asked its hosts to make fewer requests.
func (c Cause) AsksForPause() bool { return c.Busy || c.After > 0 }

// Cloudflare reports an origin or a tunnel that is down with a status in this range.
const firstCloudflareStatus, lastCloudflareStatus = 520, 530

// rateLimitCodes tell the relay's 429 from a proxy's.
var rateLimitCodes = []string{"RATE", "ROTATION_LIMIT"}

// CauseOf returns the cause of a request's error. It ignores Retry-After with any status but 429
// and 503, because Cloudflare asks for minutes on its own error pages, however short the outage is.
func CauseOf(err error) Cause {
	status, responded := errors.AsType[*StatusError](err)
	if !responded {
		return Cause{TimedOut: errors.Is(err, context.DeadlineExceeded), NoRelay: netutil.IsGatewayFailure(err)}
	}
	after := min(status.RetryAfter, MaxRetryAfter)
	switch status.Status {
	case http.StatusRequestTimeout:
		return Cause{Busy: true}
	case http.StatusTooManyRequests:
		return Cause{Busy: true, After: after, Declined: slices.Contains(rateLimitCodes, status.Code)}
	case http.StatusServiceUnavailable:
		busy := status.Code == "BUSY"
		return Cause{Busy: busy, After: after, NoRelay: status.Code == "", Declined: busy || status.Code == "MAINTENANCE"}
	case http.StatusBadGateway, http.StatusGatewayTimeout:
		return Cause{NoRelay: true}
	}
	return Cause{NoRelay: firstCloudflareStatus <= status.Status && status.Status <= lastCloudflareStatus}
}

// Backoff is the delay after consecutive failures of one kind of request. It is a third of the
// time since the first one, so that a short restart stays short, and at least the relay's Retry-After. With a busy
// relay, it grows to at most four times that header, or doubles if there is none. It uses the system clock.
// Safe for concurrent use.
type Backoff struct {
	mu                   sync.Mutex
	busySince, downSince time.Time
	until                time.Time
	earliest             time.Time // how far Hurry may move until
}

// Fail starts the next delay.
func (b *Backoff) Fail(c Cause) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	since, divisor, limit := &b.downSince, time.Duration(3), maxDownDelay
	if c.Busy {
		since = &b.busySince
	}
	if c.Busy && c.After == 0 {
		divisor, limit = 1, maxBusyDelay
	}
	if c.Busy && c.After > 0 { // a short Retry-After shows that few hosts are still waiting
		limit = min(limit, 4*c.After)
	}
	if since.IsZero() {
		*since = now
	}
	delay := min(max(now.Sub(*since)/divisor, minDelay), limit)
	if c.TimedOut {
		delay = minDelay
	}
	delay = delay*3/4 + rand.N(delay/2)
	if c.After > 0 {
		delay = max(delay, c.After+rand.N(c.After/5+time.Second/2))
	}
	b.until = now.Add(delay)
	b.earliest = b.until
	if !c.AsksForPause() && delay > minDelay {
		b.earliest = now.Add(minDelay)
	}
}

// Reset ends the delay, and makes the next one the shortest.
func (b *Backoff) Reset() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.busySince, b.downSince, b.until, b.earliest = time.Time{}, time.Time{}, time.Time{}, time.Time{}
}

// Hurry shortens the delay because a user is waiting, unless the relay has asked for it.
func (b *Backoff) Hurry() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.until = b.earliest
}

// WasBusy reports whether the relay has been busy since the last Reset.
func (b *Backoff) WasBusy() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.busySince.IsZero()
}

// Remaining returns the rest of the delay, or 0.
func (b *Backoff) Remaining() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return max(time.Until(b.until), 0)
}

// Wait returns when the delay has ended, or ctx has. It notices Hurry and Reset within a second.
func (b *Backoff) Wait(ctx context.Context) {
	for left := b.Remaining(); left > 0; left = b.Remaining() {
		if backoff.Sleep(ctx, min(left, time.Second)) != nil {
			return
		}
	}
}

// minPollGap is the first pause of a PollPacer.
const minPollGap = 100 * time.Millisecond

// PollPacer spaces out long polls that end at once without mail, as they do when the relay is at its
// limit of polls or a proxy rejects them. It uses the system clock.
type PollPacer struct {
	early int // consecutive polls that were not held
}

// Pause follows a poll that brought nothing new. Unless the poll was held, it waits for a time that
// doubles up to two seconds.
func (p *PollPacer) Pause(ctx context.Context, started time.Time, wait time.Duration) {
	lasted := time.Since(started)
	if lasted >= min(wait/2, minDelay) {
		p.Reset()
		return
	}
	gap := backoff.Double(minPollGap, minDelay, p.early)
	p.early++
	_ = backoff.Sleep(ctx, gap-rand.N(gap/4)-lasted) // the caller checks ctx
}

// Reset makes the next pause the shortest.
func (p *PollPacer) Reset() { p.early = 0 }
