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
	errChallengesFull = newError(Unavailable, "FULL", "too many open challenges; try again in a few minutes")
	errBadChallenge   = newError(Unauthorized, "BAD_CHALLENGE", "no open challenge for this key, or it is not signed by it")
)

// useChallenge removes and returns the key's open challenge if signed accepts it. On a
// shared store, commitEnrolment removes it instead.
func (r *Relay) useChallenge(ctx context.Context, key wire.PublicKey, signed func(challenge string) bool) (string, error) {
	if r.Shared() {
		return r.findSharedChallenge(ctx, key, signed)
	}
	ch, open := r.challenges.findOpen(key, r.now())
	if !open || !signed(ch.text) || !r.challenges.consume(key, ch.text) {
		return "", errBadChallenge
	}
	return ch.text, nil
}

func newChallengeText() string {
	b := make([]byte, 24)
	rand.Read(b) // never returns an error
	return base64.RawURLEncoding.EncodeToString(b)
}

// challengeTable holds a bounded number of open enrolment challenges in memory, unless the
// store is shared. After a restart, hosts ask again.
type challengeTable struct {
	limit    int
	lifetime time.Duration
	mu       sync.Mutex
	open     map[wire.PublicKey]challenge
	expiries []challengeExpiry // oldest first; may include replaced or used challenges
}

type challenge struct {
	text      string
	expiresAt time.Time
}

type challengeExpiry struct {
	key wire.PublicKey
	at  time.Time
}

func (c *challengeTable) setLimit(limit int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.limit = limit
}

// issueFor opens a challenge for a key, replacing any earlier one. ok is false if the table
// is full.
func (c *challengeTable) issueFor(key wire.PublicKey, now time.Time) (text string, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeExpired(now)
	if _, has := c.open[key]; !has && len(c.open) >= c.limit {
		return "", false
	}
	text = newChallengeText()
	ch := challenge{text: text, expiresAt: now.Add(c.lifetime)}
	c.open[key] = ch
	c.expiries = append(c.expiries, challengeExpiry{key, ch.expiresAt})
	if len(c.expiries) > 2*c.limit+16 { // drop the entries of replaced and used challenges
		c.expiries = slices.DeleteFunc(c.expiries, func(e challengeExpiry) bool { return !c.open[e.key].expiresAt.Equal(e.at) })
	}
	return text, true
}

// removeExpired removes expired challenges. If the clock is set back, some may be kept a
// little longer.
func (c *challengeTable) removeExpired(now time.Time) {
	for len(c.expiries) > 0 && !c.expiries[0].at.After(now) {
		e := c.expiries[0]
		c.expiries = c.expiries[1:]
		if ch, has := c.open[e.key]; has && !ch.expiresAt.After(now) {
			delete(c.open, e.key)
		}
	}
}

func (c *challengeTable) findOpen(key wire.PublicKey, now time.Time) (challenge, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeExpired(now)
	ch, has := c.open[key]
	return ch, has
}

// consume removes a challenge. It returns false if the challenge was already used or replaced.
func (c *challengeTable) consume(key wire.PublicKey, text string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ch, has := c.open[key]; !has || ch.text != text {
		return false
	}
	delete(c.open, key)
	return true
}
