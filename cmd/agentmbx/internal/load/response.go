package load

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// recordResponse counts a response and ends any outage.
func (r *loadRun) recordResponse(now time.Time) {
	r.counts.requests.Add(1)
	r.outages.recordResponse(now)
}

const (
	firstRetryDelay = 50 * time.Millisecond // doubled for each further retry
	maxRetryDelay   = time.Second
	maxBadResponses = 5 // invalid responses to one request before the run stops
)

// attempt tracks the tries of one request.
type attempt struct {
	what         string
	began        time.Time // start of the latest try
	firstFailure time.Time // later than the first try's start if a long poll was waiting
	tries        int
}

func (a *attempt) beginTry() {
	a.began = time.Now()
	a.tries++
}

// mayBeRepeat reports whether the relay may have received a request before this attempt.
func (r *loadRun) mayBeRepeat(tries int) bool { return tries > 1 || r.ProxyRetries }

// waitToRetry records a failed request and reports whether to retry it. If so, it first
// waits for the backoff delay.
func (r *loadRun) waitToRetry(a *attempt, err error) bool {
	if r.guard.blockedConnection() {
		r.abortRun("the relay's host name now resolves to another machine")
		return false
	}
	if r.requestCtx.Err() != nil {
		return false
	}
	now := time.Now()
	if a.tries == 1 {
		a.firstFailure = now
	}
	var s *client.StatusError
	switch {
	case errors.As(err, &s):
		r.recordResponse(now)
		if !r.handleRejection(a.what, s) {
			return false
		}
		if now.Sub(a.firstFailure) > r.GiveUp {
			r.abortRun(fmt.Sprintf("the relay rejected a retried %s for %s: %v", a.what, r.GiveUp, s))
			return false
		}
	case errors.Is(err, client.ErrBadResponse):
		r.recordResponse(now)
		r.faults.addFault(FaultBadResponse, err.Error())
		if a.tries >= maxBadResponses {
			r.abortRun("the relay keeps sending invalid responses: " + err.Error())
			return false
		}
	default:
		r.outages.recordFailure(a.began)
		if now.Sub(a.firstFailure) > r.GiveUp {
			r.abortRun(fmt.Sprintf("the relay did not respond to a retried %s for %s", a.what, r.GiveUp))
			return false
		}
	}
	if r.stopIfTooManyFaults() {
		return false
	}
	wait := backoff.Double(firstRetryDelay, maxRetryDelay, a.tries-1)
	if r.Pause(r.requestCtx, wait) != nil {
		return false
	}
	if s == nil {
		r.checkSameRelay()
	}
	if r.requestCtx.Err() != nil {
		return false
	}
	r.counts.retries.Add(1)
	return true
}

// handleRejection counts an error response and reports whether the request may be retried.
func (r *loadRun) handleRejection(what string, s *client.StatusError) bool {
	code := strconv.Itoa(s.Status)
	if s.Code != "" {
		code += " " + s.Code
	}
	r.rejections.countRequest(code)
	switch {
	case s.Status == http.StatusTooManyRequests:
		r.rejections.countLimit("rate limit (" + code + ")")
		return true
	case s.Code == "BUSY" && s.RetryAfter == 0: // with that header, the load has reached the relay's capacity, which is no limit
		r.rejections.countLimit("body_bytes_in_flight")
		return true
	case s.Status >= 500, s.Status == http.StatusRequestTimeout:
		return true
	case s.Code == "EPOCH", s.Status == http.StatusConflict && s.Epoch != "":
		r.abortRun("the relay has a new epoch: its store was restored or its epoch was rotated during the test")
	default:
		r.abortRun(fmt.Sprintf("the relay rejected the %s: %v", what, s))
	}
	return false
}

// checkSameRelay stops the run if the relay's key or epoch changed during an outage.
func (r *loadRun) checkSameRelay() {
	ctx, cancel := context.WithTimeout(r.requestCtx, r.Timeout)
	defer cancel()
	in, err := r.client.Info(ctx, nil)
	if err != nil {
		return // the relay is still down, which the retried request will report
	}
	switch {
	case in.RelayKey != r.key:
		r.faults.addFault(FaultKey, in.RelayKey.Fingerprint())
		r.abortRun(fmt.Sprintf("the relay restarted with a different key, %s", in.RelayKey.Fingerprint()))
	case in.Epoch != r.epoch:
		r.abortRun("the relay restarted with a new epoch: its store was restored or its epoch was rotated during the test")
	}
}

// stopIfTooManyFaults stops the run once it has 1,000 faults, and reports whether it did.
func (r *loadRun) stopIfTooManyFaults() bool {
	const limit = 1000
	if r.faults.total() < limit {
		return false
	}
	r.abortRun(fmt.Sprintf("reached the limit of %s", display.Plural(limit, "fault")))
	return true
}

// rejections counts rejected requests and items, and the limits that caused them. It is
// safe for concurrent use.
type rejections struct {
	mu       sync.Mutex
	requests map[string]int64 // by status and code
	items    map[string]int64 // by the reason after "rejected:"
	limits   map[string]int64 // by limit
}

func countBounded(m *map[string]int64, name string) {
	const limit = 50 // a relay can send any number of distinct names
	if *m == nil {
		*m = map[string]int64{}
	}
	if _, known := (*m)[name]; !known && len(*m) >= limit {
		name = "other"
	}
	(*m)[name]++
}

func (r *rejections) countRequest(code string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	countBounded(&r.requests, code)
}

func (r *rejections) countLimit(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	countBounded(&r.limits, name)
}

// quotaLimits maps the protocol's quota:<which> reasons to limits. "sender share" may also
// mean max_sender_bytes.
var quotaLimits = map[string]string{
	"queue depth": "max_queue_items", "queue bytes": "max_queue_bytes", "sender share": "max_sender_items",
	"owner queue depth": "max_owner_items", "owner queue bytes": "max_owner_bytes",
}

// countItem counts a rejected item and reports whether a limit caused the rejection.
func (r *rejections) countItem(why string) bool {
	why, _, _ = strings.Cut(why, " exceeded")
	if len(why) > 60 {
		why = strings.ToValidUTF8(why[:60], "?")
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	countBounded(&r.items, why)
	which, quota := strings.CutPrefix(why, "quota:")
	switch limit := quotaLimits[which]; {
	case why == "rate":
		countBounded(&r.limits, "pushes_per_minute")
	case limit != "":
		countBounded(&r.limits, limit)
	case quota:
		countBounded(&r.limits, "quota ("+which+")")
	default:
		return false
	}
	return true
}

func (r *rejections) total() (n int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, m := range []map[string]int64{r.requests, r.items} {
		for _, k := range m {
			n += k
		}
	}
	return n
}

// outages tracks the periods in which the relay responded to no request. It is safe for
// concurrent use.
type outages struct {
	mu           sync.Mutex
	lastResponse time.Time
	since        time.Time // start of the current outage; zero if there is none
	calls        int64     // requests without a response
	n            int64
	sum          time.Duration
	longest      time.Duration
}

// recordFailure counts a request that got no response, and starts an outage if there is none.
func (o *outages) recordFailure(began time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.calls++
	if o.since.IsZero() {
		o.since = began
		if o.lastResponse.After(began) {
			o.since = o.lastResponse
		}
	}
}

func (o *outages) recordResponse(now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if now.After(o.lastResponse) {
		o.lastResponse = now
	}
	if !o.since.IsZero() {
		o.endOutage(now)
	}
}

func (o *outages) endOutage(now time.Time) {
	took := max(0, now.Sub(o.since))
	o.n++
	o.sum += took
	o.longest = max(o.longest, took)
	o.since = time.Time{}
}

func (o *outages) isOngoing() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.since.IsZero()
}
