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

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
)

// answered notes that the relay does answer.
func (r *run) answered(now time.Time) {
	r.counts.requests.Add(1)
	r.outages.answered(now)
}

const (
	firstPause = 50 * time.Millisecond // before a call is made again; doubled each time
	lastPause  = time.Second
	badInARow  = 5 // answers of one call that the protocol does not allow
)

// attempt is a call that is made until it is answered.
type attempt struct {
	what   string
	began  time.Time // when it was made last
	failed time.Time // when it failed first: a long poll may have waited before
	tries  int
}

func (a *attempt) begin() {
	a.began = time.Now()
	a.tries++
}

// mayBeRepeat reports whether the relay may have received a request before this attempt.
func (r *run) mayBeRepeat(tries int) bool { return tries > 1 || r.ProxyRetries }

// again decides about a call that failed, and waits before it is to be made
// again. It is false when there is no use in that.
func (r *run) again(a *attempt, err error) bool {
	if r.guard.tripped() {
		r.fatal("the relay's host name now resolves to another machine")
		return false
	}
	if r.calls.Err() != nil {
		return false
	}
	now := time.Now()
	if a.tries == 1 {
		a.failed = now
	}
	var s *relayclient.StatusError
	switch {
	case errors.As(err, &s):
		r.answered(now)
		if !r.refusedCall(a.what, s) {
			return false
		}
		if now.Sub(a.failed) > r.GiveUp {
			r.fatal(fmt.Sprintf("the relay rejected a retried %s for %s: %v", a.what, r.GiveUp, s))
			return false
		}
	case errors.Is(err, relayclient.ErrBadAnswer):
		r.answered(now)
		r.faults.note(FaultBadAnswer, err.Error())
		if a.tries >= badInARow {
			r.fatal("the relay keeps sending invalid responses: " + err.Error())
			return false
		}
	default:
		r.outages.failed(a.began)
		if now.Sub(a.failed) > r.GiveUp {
			r.fatal(fmt.Sprintf("the relay did not respond to a retried %s for %s", a.what, r.GiveUp))
			return false
		}
	}
	if r.tooMany() {
		return false
	}
	wait := backoff.Double(firstPause, lastPause, a.tries-1)
	if r.Pause(r.calls, wait) != nil {
		return false
	}
	if s == nil {
		r.sameRelay()
	}
	if r.calls.Err() != nil {
		return false
	}
	r.counts.retries.Add(1)
	return true
}

// refusedCall counts a refusal and reports whether the call may be made again.
func (r *run) refusedCall(what string, s *relayclient.StatusError) bool {
	code := strconv.Itoa(s.Status)
	if s.Code != "" {
		code += " " + s.Code
	}
	r.refused.call(code)
	switch {
	case s.Status == http.StatusTooManyRequests:
		r.refused.limit("rate limit (" + code + ")")
		return true
	case s.Code == "BUSY":
		r.refused.limit("body_bytes_in_flight")
		return true
	case s.Status >= 500, s.Status == http.StatusRequestTimeout:
		return true
	case s.Code == "EPOCH", s.Status == http.StatusConflict && s.Epoch != "":
		r.fatal("the relay has a new epoch: its store was restored or its epoch was rotated during the test")
	default:
		r.fatal(fmt.Sprintf("the relay rejected the %s: %v", what, s))
	}
	return false
}

// sameRelay asks a relay that was away whether it is the one the run began with.
func (r *run) sameRelay() {
	ctx, cancel := context.WithTimeout(r.calls, r.Timeout)
	defer cancel()
	in, err := r.client.Info(ctx, nil)
	if err != nil {
		return // the relay is still down, which the retried request will report
	}
	switch {
	case in.RelayKey != r.key:
		r.faults.note(FaultKey, in.RelayKey.Fingerprint())
		r.fatal(fmt.Sprintf("the relay restarted with a different key, %s", in.RelayKey.Fingerprint()))
	case in.Epoch != r.epoch:
		r.fatal("the relay restarted with a new epoch: its store was restored or its epoch was rotated during the test")
	}
}

// tooMany ends a run whose relay lies all the time. It reports whether it did.
func (r *run) tooMany() bool {
	const most = 1000
	if r.faults.total() < most {
		return false
	}
	r.fatal(fmt.Sprintf("reached the limit of %d faults", most))
	return true
}

// refusals counts what the relay refused, and which of its limits did it. Safe
// for concurrent use.
type refusals struct {
	mu     sync.Mutex
	calls  map[string]int64 // by status and code
	items  map[string]int64 // by what follows "rejected:"
	limits map[string]int64 // by limit
}

func count(m *map[string]int64, name string) {
	const most = 50 // a relay may make up what it likes
	if *m == nil {
		*m = map[string]int64{}
	}
	if _, known := (*m)[name]; !known && len(*m) >= most {
		name = "other"
	}
	(*m)[name]++
}

func (f *refusals) call(code string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	count(&f.calls, code)
}

func (f *refusals) limit(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	count(&f.limits, name)
}

// quotas are the limits behind quota:<which>. A sender's share may also be one of bytes.
var quotas = map[string]string{
	"queue depth": "max_queue_items", "queue bytes": "max_queue_bytes", "sender share": "max_sender_items",
	"owner queue depth": "max_owner_items", "owner queue bytes": "max_owner_bytes",
}

// item counts a refused item and reports whether a limit refused it.
func (f *refusals) item(why string) bool {
	why, _, _ = strings.Cut(why, " exceeded")
	if len(why) > 60 {
		why = strings.ToValidUTF8(why[:60], "?")
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	count(&f.items, why)
	which, quota := strings.CutPrefix(why, "quota:")
	switch limit := quotas[which]; {
	case why == "rate":
		count(&f.limits, "pushes_per_minute")
	case limit != "":
		count(&f.limits, limit)
	case quota:
		count(&f.limits, "quota ("+which+")")
	default:
		return false
	}
	return true
}

func (f *refusals) total() (n int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, m := range []map[string]int64{f.calls, f.items} {
		for _, k := range m {
			n += k
		}
	}
	return n
}

// outages are the times in which nobody was answered. Safe for concurrent use.
type outages struct {
	mu      sync.Mutex
	heard   time.Time // the last answer
	since   time.Time // of the outage that goes on; zero for none
	calls   int64     // without an answer
	n       int64
	sum     time.Duration
	longest time.Duration
}

// failed notes a call without an answer.
func (o *outages) failed(began time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.calls++
	if o.since.IsZero() {
		o.since = began
		if o.heard.After(began) {
			o.since = o.heard
		}
	}
}

func (o *outages) answered(now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if now.After(o.heard) {
		o.heard = now
	}
	if !o.since.IsZero() {
		o.over(now)
	}
}

func (o *outages) over(now time.Time) {
	took := max(0, now.Sub(o.since))
	o.n++
	o.sum += took
	o.longest = max(o.longest, took)
	o.since = time.Time{}
}

func (o *outages) now() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.since.IsZero()
}
