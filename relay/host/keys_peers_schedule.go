package host

import (
	"cmp"
	"math/rand/v2"
	"sync"
	"time"
)

// Intervals between two lookups of the peers' keys.
const (
	rotationLookupInterval = time.Minute
	watchedLookupInterval  = time.Hour // while the long poll reports every change
)

// peerSchedule decides when to look up the peers' keys. Passes and commands start lookups, the
// long poll records its tags, and any goroutine may request a lookup. mu guards all its fields.
type peerSchedule struct {
	mu        sync.Mutex
	lookedUp  time.Time     // on the host's clock
	confirmed time.Time     // on the host's clock, when a poll last had the lookup's tag
	refused   time.Time     // on the host's clock, when a lookup got a Retry-After
	pause     time.Duration // that header
	watched   watchedPeers
	polledTag string // of the last long poll; "" if that failed
}

// watchedPeers is a lookup whose result stays valid for as long as long polls return its tag.
type watchedPeers struct {
	tag   string // "" if the relay does not promise that
	peers string // identifies this host's enrolment and the peers' keys
}

// startLookup reports whether a lookup of the given peers is due, and if so records its start.
func (p *peerSchedule) startLookup(now time.Time, peers string, force bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	age := now.Sub(p.lookedUp).Abs()
	due := age >= rotationLookupInterval && now.Sub(p.refused).Abs() >= p.pause
	if age < watchedLookupInterval && p.watched.peers == peers && now.Sub(p.confirmed).Abs() < rotationLookupInterval {
		due = false
	}
	if !due && !force {
		return false
	}
	p.lookedUp, p.confirmed, p.watched = now, time.Time{}, watchedPeers{}
	return true
}

// finishLookup records a complete lookup.
func (p *peerSchedule) finishLookup(w watchedPeers) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.watched = w
}

// postpone delays the next lookup that is not forced.
func (p *peerSchedule) postpone(now time.Time, wait time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refused, p.pause = now, wait
}

// requestLookup makes a lookup due.
func (p *peerSchedule) requestLookup() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lookedUp = time.Time{}
}

// recordPoll records the tag that a long poll had at the given time, or "" after a failure. It makes
// a lookup due if the tag has just changed.
func (p *peerSchedule) recordPoll(tag string, at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case tag == "":
	case tag == p.watched.tag: // with jitter, because a restart changes every host's tag
		p.confirmed = at.Add(-rand.N(rotationLookupInterval / 2))
	case p.polledTag != "" && tag != p.polledTag:
		p.lookedUp = time.Time{}
	}
	p.polledTag = tag
}

// knownTag returns the tag that the next long poll is expected to have, or "".
func (p *peerSchedule) knownTag() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return cmp.Or(p.polledTag, p.watched.tag)
}
