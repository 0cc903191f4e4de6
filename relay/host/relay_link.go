package host

import (
	"context"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Request sizes. A full push fits nginx's default body limit, and a full push or
// page takes about half a minute at 256 kbit/s.
const (
	maxPushBytes = 1_000_000 // bytes of JSON
	maxPageBytes = 512 << 10 // raw item bytes, before encoding
	smallRequest = 8 << 10   // a connection that fails at this size is considered broken
	regrowEvery  = 10 * time.Minute
)

// A host waits an hour for a relay queue that it cannot read to the end (see
// receiptsThrough). The hour is counted in steps, so that a sleep of any length counts as
// only one step.
const (
	behindStep     = 10 * time.Minute
	maxBehindSteps = 6
)

// currentSize returns the request size to use now. A lowered size doubles every regrowEvery
// until it reaches limit.
func currentSize(l hostdb.SizeLimit, now time.Time, limit int64) int64 {
	steps := now.Sub(time.UnixMilli(l.At)).Abs() / regrowEvery
	return min(max(l.Bytes, smallRequest)<<min(steps, 10), limit)
}

func setLimits(l *hostdb.Link, info client.Info) {
	l.MaxItemBytes, l.RotationsPerDay = info.Limits.MaxItemBytes, info.Served["rotations_per_day"]
}

// updateLink applies change to the stored hostdb.Link for url. It writes nothing if the
// value stays the same.
func (rt *relayTransport) updateLink(ctx context.Context, url string, change func(*hostdb.Link)) error {
	old, err := rt.db.Load(ctx, hostdb.LoadLink, url)
	next := old
	change(&next)
	if err != nil || next == old {
		return err
	}
	return rt.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.ChangeLink(t, url, change) })
}

// recordBehind records a pass that did not read the relay's queue to its end.
func (rt *relayTransport) recordBehind(ctx context.Context, url string, failed bool, pullError string) error {
	now := rt.now().UnixMilli()
	return rt.updateLink(ctx, url, func(l *hostdb.Link) {
		if l.BehindSince == 0 || l.BehindAt > now {
			l.BehindSince, l.BehindAt = now, now
		}
		if l.BehindSteps < maxBehindSteps && now-l.BehindAt >= behindStep.Milliseconds() {
			l.BehindAt, l.BehindSteps = now, l.BehindSteps+1
		}
		l.Failures, l.PullError = min(l.Failures+1, hostdb.RepeatedFailures), display.Line(pullError)
		if !failed {
			l.Failures = 0
		}
	})
}

// recordDrained records that every item the relay held for this host at the given time has
// been stored.
func (rt *relayTransport) recordDrained(ctx context.Context, url string, at time.Time) error {
	rt.drained.Store(&at)
	return rt.updateLink(ctx, url, func(l *hostdb.Link) { l.BehindSince, l.BehindSteps, l.Failures, l.PullError = 0, 0, 0, "" })
}

// smallerMayWork reports whether a failed request is worth repeating in smaller parts.
// Proxies reject large bodies with various statuses, or just close the connection, so it
// sends a small request to find out whether the relay is up.
func (s *session) smallerMayWork(ctx context.Context, err error) bool {
	switch statusOf(err) {
	case http.StatusRequestEntityTooLarge:
		return true
	case http.StatusUnauthorized, http.StatusNotFound, http.StatusConflict, http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return false
	}
	return s.relayResponds(ctx)
}

// relayResponds reports whether a small request reaches the relay.
func (s *session) relayResponds(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, timeouts.Of(infoTimeout))
	defer cancel()
	_, err := s.client.Info(ctx, nil)
	return err == nil
}
