package relay

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

var (
	errChallengesFull = refuse(Unavailable, "FULL", "too many open challenges; try again in a few minutes")
	errBadChallenge   = refuse(Unauthorized, "BAD_CHALLENGE", "no open challenge for this key, or it is not signed by it")
)

// useChallenge removes and returns the key's open challenge if signed accepts it.
func (r *Relay) useChallenge(ctx context.Context, key wire.PublicKey, signed func(challenge string) bool) (string, error) {
	if r.Shared() {
		return r.useSharedChallenge(ctx, key, signed)
	}
	ch, open := r.challenges.find(key, r.now())
	if !open || !signed(ch.text) || !r.challenges.use(key, ch.text) {
		return "", errBadChallenge
	}
	return ch.text, nil
}

func newChallengeText() string {
	b := make([]byte, 24)
	rand.Read(b) // never fails: the runtime ends the process instead
	return base64.RawURLEncoding.EncodeToString(b)
}

// challenges holds a bounded number of open enrolment challenges in memory, unless the
// store is shared. After a restart, hosts ask again.
type challenges struct {
	most int
	life time.Duration
	mu   sync.Mutex
	open map[wire.PublicKey]challenge
	ends []ending // in order of time; stale ones are skipped
}

type challenge struct {
	text string
	ends time.Time
}

type ending struct {
	key wire.PublicKey
	at  time.Time
}

func newChallenges(life time.Duration) *challenges {
	return &challenges{life: life, open: map[wire.PublicKey]challenge{}}
}

func (c *challenges) setLimit(most int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.most = most
}

// issue opens a challenge for a key in place of its older one. ok is false
// when too many others are open.
func (c *challenges) issue(key wire.PublicKey, now time.Time) (text string, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expire(now)
	if _, has := c.open[key]; !has && len(c.open) >= c.most {
		return "", false
	}
	text = newChallengeText()
	ch := challenge{text: text, ends: now.Add(c.life)}
	c.open[key] = ch
	c.ends = append(c.ends, ending{key, ch.ends})
	if len(c.ends) > 2*c.most+16 { // one key asking again and again
		c.ends = slices.DeleteFunc(c.ends, func(e ending) bool { return !c.open[e.key].ends.Equal(e.at) })
	}
	return text, true
}

// expire forgets what has ended. A clock set back may keep some a little longer.
func (c *challenges) expire(now time.Time) {
	for len(c.ends) > 0 && !c.ends[0].at.After(now) {
		e := c.ends[0]
		c.ends = c.ends[1:]
		if ch, has := c.open[e.key]; has && !ch.ends.After(now) {
			delete(c.open, e.key)
		}
	}
}

// find answers the key's open challenge.
func (c *challenges) find(key wire.PublicKey, now time.Time) (challenge, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expire(now)
	ch, has := c.open[key]
	return ch, has
}

// use takes a challenge away; it is false when another call was first.
func (c *challenges) use(key wire.PublicKey, text string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ch, has := c.open[key]; !has || ch.text != text {
		return false
	}
	delete(c.open, key)
	return true
}
