package delivery

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// channelHealth is what is remembered of a channel that does not take what it is sent. Its
// times are of a clock that nobody sets, where Options.Now is time.Now.
type channelHealth struct {
	doubtfulCount int       // in a row
	pausedUntil   time.Time // until then it is left alone
	firstFailure  time.Time // when it began to take nothing
	lastFailure   time.Time // when it took nothing last
}

// recordHealth notes how an attempt at a channel ended, and reports whether the channel rests
// now. It does after a doubt, for longer each time: else the whole queue of one that
// hangs would end up before a person. And it does where the platform asks for it.
func (c *Courier) recordHealth(channel string, sendErr error) (paused bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if sendErr == nil {
		delete(c.health, channel)
		return false
	}
	now, p := c.options.Now(), c.health[channel]
	if now.Sub(p.lastFailure) >= day { // what was so long ago says nothing of today
		p = channelHealth{firstFailure: now}
	}
	p.lastFailure = now
	wait := retryAfterOf(sendErr)
	if ClassOf(sendErr) == Doubtful {
		p.doubtfulCount++
		wait = backoffAfter(p.doubtfulCount)
	}
	if wait > 0 {
		p.pausedUntil = now.Add(wait)
	}
	c.health[channel] = p
	return wait > 0
}

// nextDelivery is what a channel is to be sent at a time: one delivery, or none. What a person
// wants sent goes first. A channel that rests gets only what they asked for since it
// failed: they may have mended it, and its queue must not be lost for that.
func (c *Courier) nextDelivery(r store.Reader, channel string, at time.Time) ([]store.Delivery, error) {
	failed, paused := c.isPaused(channel)
	due, err := r.AskedDeliveries(channel, failed, at, 1)
	if err != nil || len(due) > 0 || paused {
		return due, err
	}
	return r.DueDeliveries(channel, at, 1)
}

// isPaused reports whether a channel is left alone now, and since which failure.
func (c *Courier) isPaused(channel string) (since time.Time, paused bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.health[channel]; c.options.Now().Before(p.pausedUntil) {
		return p.lastFailure, true
	}
	return time.Time{}, false
}

// isDownForADay reports whether a channel has taken nothing for a day, and is still tried: an
// attempt may be an hour away, where the platform asks for it.
func (c *Courier) isDownForADay(channel string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	p, now := c.health[channel], c.options.Now()
	return now.Sub(p.lastFailure) < 2*maxRetryAfter && now.Sub(p.firstFailure) >= day
}
