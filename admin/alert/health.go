package alert

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// channelHealth tracks a failing channel. Its times use the monotonic clock if Options.Now
// is time.Now.
type channelHealth struct {
	doubtfulCount int // MaybeSent failures since the last success
	pausedUntil   time.Time
	firstFailure  time.Time
	lastFailure   time.Time
	problem       string // the last error, unless that was a single attempt which is retried
}

// FailingChannels returns the last error of each channel whose last attempt failed. It omits
// a first failure that is about to be retried.
func (dp *Dispatcher) FailingChannels() map[string]string {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	failing := map[string]string{}
	for name, h := range dp.health {
		if h.problem != "" {
			failing[name] = h.problem
		}
	}
	return failing
}

// UnconfirmedChannels returns the names of the channels that have confirmed no alert to this
// Dispatcher. An earlier process may know that they fail.
func (dp *Dispatcher) UnconfirmedChannels() (names []string) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	for _, ch := range dp.settings.Load().Channels {
		if !dp.confirmed[ch.Name()] {
			names = append(names, ch.Name())
		}
	}
	return names
}

// recordHealth records the result of an attempt and reports whether the channel is now
// paused. A MaybeSent failure pauses it with growing backoff, because otherwise the whole
// queue of a hanging channel would need review. A service's Retry-After also pauses it.
func (dp *Dispatcher) recordHealth(channel string, sendErr error) (paused bool) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	if sendErr == nil {
		delete(dp.health, channel)
		dp.confirmed[channel] = true
		return false
	}
	now, p := dp.options.Now(), dp.health[channel]
	repeated := now.Sub(p.lastFailure) < day // ignore failures that are a day old
	if !repeated {
		p = channelHealth{firstFailure: now}
	}
	if repeated || ClassOf(sendErr) != NotSent {
		p.problem = safeErrorText(sendErr)
	}
	p.lastFailure = now
	wait := retryAfterOf(sendErr)
	if ClassOf(sendErr) == MaybeSent {
		p.doubtfulCount++
		wait = backoffAfter(p.doubtfulCount)
	}
	if wait > 0 {
		p.pausedUntil = now.Add(wait)
	}
	dp.health[channel] = p
	return wait > 0
}

// nextDelivery returns the channel's next due delivery, if any. Tests and resends go first.
// A paused channel gets only those requested since its last failure, because the operator
// may have fixed it. The rest of its queue is not put at risk.
func (dp *Dispatcher) nextDelivery(r store.Reader, channel string, at time.Time) ([]store.Delivery, error) {
	failed, paused := dp.isPaused(channel)
	due, err := r.AskedDeliveries(channel, failed, at, 1)
	if err != nil || len(due) > 0 || paused {
		return due, err
	}
	return r.DueDeliveries(channel, at, 1)
}

// isPaused reports whether a channel is paused, and the time of its last failure if so.
func (dp *Dispatcher) isPaused(channel string) (since time.Time, paused bool) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	if p := dp.health[channel]; dp.options.Now().Before(p.pausedUntil) {
		return p.lastFailure, true
	}
	return time.Time{}, false
}

// isDownForADay reports whether a channel has failed for a day and was tried recently.
// Attempts may be an hour apart if the service asks for that.
func (dp *Dispatcher) isDownForADay(channel string) bool {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	p, now := dp.health[channel], dp.options.Now()
	return now.Sub(p.lastFailure) < 2*maxRetryAfter && now.Sub(p.firstFailure) >= day
}
