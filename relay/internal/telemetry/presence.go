package telemetry

import (
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// OnlineWithin is how long a pull keeps its host online.
const OnlineWithin = 5 * time.Minute

// Presence knows which hosts are online. Its memory has the hosts for which this process must notice
// when they go offline: those that it has served, and those that it has adopted from a process that is gone.
// The store has a [PresenceRow] for every host, which [Presence.Save] updates when that changes.
//
// Only one goroutine at a time may call Save.
type Presence struct {
	env    *Env
	key    string        // the fingerprint of the relay's key
	maxGap time.Duration // a longer pause between two saves is an outage or a clock jump
	since  time.Time     // for a new PresenceSummary
	// restarts means that the stored summary is void, unless a replica has replaced it since.
	restarts bool

	mu        sync.Mutex
	hosts     map[wire.PublicKey]trackedHost
	online    int // hosts for which isCounted is true
	anyPulled bool
	resumedAt time.Time // when hosts were last known or suspected to be kept out
	savedAt   time.Time
	adoptedIn string // the epoch and the other replicas at the last adoption; "" before the first

	published publishedHosts // only Save uses it
}

// trackedHost is a host in memory. Its At is its last pull, or else its adoption.
type trackedHost struct {
	PresenceRow
	adopted  bool // it has not pulled from this process
	misdated bool // it was adopted offline, because its row has a time in the future
	unsaved  bool // the store may disagree
	doubtful bool // its enrolment may have ended, or its key may have been rotated
}

func (h trackedHost) isCounted() bool { return h.Online && !h.doubtful }

// NewPresence returns the presence of a process that starts now.
func NewPresence(env *Env, key string, now time.Time, maxGap time.Duration) *Presence {
	return &Presence{env: env, key: key, maxGap: maxGap, since: now, hosts: map[wire.PublicKey]trackedHost{}, resumedAt: now, savedAt: now}
}

// SetLastServed says when a relay last served the store, and whether that recorded presence. Call it before any other method.
func (p *Presence) SetLastServed(at time.Time, recorded bool) {
	p.restarts = !recorded
	if !at.IsZero() && at.Before(p.since) {
		p.since = at
	}
}

// put requires the lock.
func (p *Presence) put(key wire.PublicKey, h trackedHost) {
	if p.hosts[key].isCounted() {
		p.online--
	}
	if h.isCounted() {
		p.online++
	}
	p.hosts[key] = h
}

// remove requires the lock.
func (p *Presence) remove(key wire.PublicKey) {
	p.put(key, trackedHost{})
	delete(p.hosts, key)
}

// Record notes that a host has pulled, or is waiting in a poll.
func (p *Presence) Record(key wire.PublicKey, version string, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.anyPulled = true
	was := p.hosts[key]
	changed := !was.Online || was.adopted || was.Version != version
	p.put(key, trackedHost{PresenceRow: PresenceRow{Online: true, At: now, Version: version}, unsaved: was.unsaved || changed})
}

// Doubt leaves a host out of the count until the next save has checked its enrolment.
func (p *Presence) Doubt(key wire.PublicKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if h, ok := p.hosts[key]; ok {
		h.unsaved, h.doubtful = true, true
		p.put(key, h)
	}
}

// Excuse notes that hosts may be unable to pull, or that their pulls may go unrecorded. No host goes
// offline for the next [OnlineWithin].
func (p *Presence) Excuse(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resumedAt = now
}

// IsSettled reports whether hosts have had [OnlineWithin] to return since the start or the last outage.
func (p *Presence) IsSettled(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.hasPaused(now) && now.Sub(p.resumedAt) >= OnlineWithin
}

// hasPaused requires the lock.
func (p *Presence) hasPaused(now time.Time) bool { return now.Sub(p.savedAt).Abs() > p.maxGap }

// Recent returns what this process knows of a host, if that may be newer than the store's row.
func (p *Presence) Recent(key wire.PublicKey) (_ PresenceRow, known bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h, tracked := p.hosts[key]
	if h.Online {
		return h.PresenceRow, !h.adopted && !h.doubtful
	}
	return h.PresenceRow, tracked && !p.env.Shared // it may have moved to another replica
}

// HasPulled reports whether a host in memory has pulled from this process.
func (p *Presence) HasPulled(key wire.PublicKey) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	h, tracked := p.hosts[key]
	return tracked && !h.adopted
}

// AnyPulled reports whether any host has pulled from this process.
func (p *Presence) AnyPulled() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.anyPulled
}

// CountOnline returns the number of hosts that are online, given the number in the store's summary.
func (p *Presence) CountOnline(stored int64) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.env.SoleWriter && p.adoptedIn != "" {
		return int64(p.online)
	}
	return max(stored, int64(p.online))
}

// expire marks the hosts that have not pulled in time as offline.
func (p *Presence) expire(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.hasPaused(now) || p.resumedAt.After(now) {
		p.resumedAt = now
		p.markAllUnsaved() // another replica may have adopted them, and found them offline
		if p.adoptedIn != "" {
			p.adoptedIn = "paused" // a replica may have come and gone, or the clock may have been set back
		}
	}
	settled := now.Sub(p.resumedAt) >= OnlineWithin
	for key, h := range p.hosts {
		switch {
		case h.At.Sub(now) > p.maxGap: // the clock was set back
			h.At = now
		case h.Online && settled && now.Sub(h.At) >= OnlineWithin:
			h.Online, h.unsaved = false, true
		default:
			continue
		}
		p.put(key, h)
	}
}

// markAllUnsaved requires the lock.
func (p *Presence) markAllUnsaved() {
	for key, h := range p.hosts {
		h.unsaved = true
		p.put(key, h)
	}
}
