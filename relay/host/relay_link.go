package host

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
)

// Request sizes. A full push fits nginx's default body limit, and a full push or
// page takes about half a minute at 256 kbit/s.
const (
	maxPushBytes = 1_000_000 // of JSON
	maxPageBytes = 512 << 10 // of wire bytes
	smallRequest = 8 << 10   // a connection that cannot carry this much is broken
	regrowEvery  = 10 * time.Minute
)

// The hour that a host waits for an unreadable queue is counted in steps, so that
// a sleep of any length is only one of them.
const (
	behindStep     = 10 * time.Minute
	maxBehindSteps = 6
)

// link is what the host has learned about its connection to a relay. It is
// stored because send, doctor and daemon --once run in processes of their own.
type link struct {
	maxItemBytes    int64 // the relay's limits; 0 if unknown
	rotationsPerDay int64
	push, pull      sizeLimit
	enrolled        bool   // the relay's current store has known this host
	behindSince     int64  // first pass that did not read the queue to its end; 0 if the last one did
	behindAt        int64  // the last pass that counted as a step
	behindSteps     int    // such passes at least behindStep apart, up to maxBehindSteps
	failures        int    // passes in a row that could not read the queue, up to repeated
	pullError       string // set if the session opened and the pull or ack failed
}

// sizeLimit is a request size that was lowered after a failure.
type sizeLimit struct{ bytes, at int64 }

// current returns the size to use now. It doubles over time until it reaches most.
func (l sizeLimit) current(now time.Time, limit int64) int64 {
	steps := now.Sub(time.UnixMilli(l.at)).Abs() / regrowEvery
	return min(max(l.bytes, smallRequest)<<min(steps, 10), limit)
}

func (l *link) setLimits(info relayclient.Info) {
	l.maxItemBytes, l.rotationsPerDay = info.Limits.MaxItemBytes, info.Served["rotations_per_day"]
}

// older reports whether the relay is known to predate 0.7.0, which added rotation
// lookups, the rotation limit and max_bytes together.
func (l link) older() bool { return l.maxItemBytes > 0 && l.rotationsPerDay == 0 }

const linkColumns = "max_item_bytes, rotations_per_day, push_bytes, push_at, pull_bytes, pull_at, enrolled, behind_since, behind_at, behind_steps, failures, pull_error"

func (l *link) columns() []any {
	return []any{&l.maxItemBytes, &l.rotationsPerDay, &l.push.bytes, &l.push.at, &l.pull.bytes, &l.pull.at, &l.enrolled,
		&l.behindSince, &l.behindAt, &l.behindSteps, &l.failures, &l.pullError}
}

func loadLink(t *tx, url string) (l link, err error) {
	_, err = t.get("SELECT "+linkColumns+" FROM links WHERE url = ?", []any{url}, l.columns()...)
	return l, err
}

func changeLink(t *tx, url string, change func(*link)) error {
	l, err := loadLink(t, url)
	if err != nil {
		return err
	}
	change(&l)
	return t.exec("INSERT OR REPLACE INTO links ("+linkColumns+", url) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", append(l.columns(), url)...)
}

// updateLink stores a change. It writes nothing if the link stays the same.
func (rt *relayTransport) updateLink(ctx context.Context, url string, change func(*link)) error {
	old, err := lookUp(ctx, rt.db, loadLink, url)
	next := old
	change(&next)
	if err != nil || next == old {
		return err
	}
	return rt.db.write(ctx, func(t *tx) error { return changeLink(t, url, change) })
}

// recordBehind records a pass that did not read the relay's queue to its end.
func (rt *relayTransport) recordBehind(ctx context.Context, url string, failed bool, pullError string) error {
	now := rt.now().UnixMilli()
	return rt.updateLink(ctx, url, func(l *link) {
		if l.behindSince == 0 || l.behindAt > now {
			l.behindSince, l.behindAt = now, now
		}
		if l.behindSteps < maxBehindSteps && now-l.behindAt >= behindStep.Milliseconds() {
			l.behindAt, l.behindSteps = now, l.behindSteps+1
		}
		l.failures, l.pullError = min(l.failures+1, repeated), display.Line(pullError)
		if !failed {
			l.failures = 0
		}
	})
}

// recordDrained records that all the relay had for this host at the given time is stored.
func (rt *relayTransport) recordDrained(ctx context.Context, url string, at time.Time) error {
	rt.mu.Lock()
	rt.drained = at
	rt.mu.Unlock()
	return rt.updateLink(ctx, url, func(l *link) { l.behindSince, l.behindSteps, l.failures, l.pullError = 0, 0, 0, "" })
}

// smallerMayWork reports whether a failed request is worth repeating in smaller
// parts. Proxies refuse large bodies with many statuses, or just close the
// connection; a small request tells that from a relay that is down.
func (s *session) smallerMayWork(ctx context.Context, err error) bool {
	switch statusOf(err) {
	case http.StatusRequestEntityTooLarge:
		return true
	case http.StatusUnauthorized, http.StatusNotFound, http.StatusConflict, http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, infoTimeout)
	defer cancel()
	_, err = s.client.Info(ctx, nil)
	return err == nil
}

// statusOf returns the HTTP status of a relay's error response, or 0.
func statusOf(err error) int {
	if status, ok := errors.AsType[*relayclient.StatusError](err); ok {
		return status.Status
	}
	return 0
}
