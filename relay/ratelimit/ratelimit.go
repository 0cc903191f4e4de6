// Package ratelimit limits calls per minute by key, for a bounded number of keys.
package ratelimit

import (
	"sync"
	"time"
)

// Limiter counts in windows that begin with a key's first call. It holds at
// most as many keys as it was made for: when they are all taken, the oldest
// window makes room, so that a flood of keys neither costs memory nor locks
// anybody out. Safe for concurrent use.
type Limiter struct {
	perMinute, maxKeys int
	mu                 sync.Mutex
	windows            map[string]*window
	order              []*window // by age; at head those that end first
}

type window struct {
	key   string
	began time.Time
	calls int
}

const windowLength = time.Minute // of a window

// New makes a limiter that allows each of at most keys keys so many calls a minute.
func New(perMinute, keys int) *Limiter {
	return &Limiter{perMinute: perMinute, maxKeys: keys, windows: map[string]*window{}}
}

// SetLimits replaces the arguments of New. Calls already counted still count, and keys
// beyond the new bound are kept until their windows end.
func (l *Limiter) SetLimits(perMinute, keys int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.perMinute, l.maxKeys = perMinute, keys
}

// Allow counts a call and reports whether it is within the rate.
func (l *Limiter) Allow(key string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dropEnded(now)
	w, ok := l.windows[key]
	if !ok {
		if len(l.order) >= l.maxKeys {
			l.dropOldest()
		}
		w = &window{key: key, began: now}
		l.windows[key] = w
		l.order = append(l.order, w)
	}
	w.calls++
	return w.calls <= l.perMinute
}

// Spent reports, without counting, whether a call now would be beyond the rate:
// for who counts only calls that went wrong.
func (l *Limiter) Spent(key string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	w, ok := l.windows[key]
	return ok && !w.hasEnded(now) && w.calls >= l.perMinute
}

// Move transfers the calls counted for one key to another.
func (l *Limiter) Move(from, to string, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dropEnded(now)
	w, ok := l.windows[from]
	if !ok || from == to {
		return
	}
	if other, ok := l.windows[to]; ok {
		other.calls, w.calls = other.calls+w.calls, 0
		return
	}
	delete(l.windows, from)
	w.key, l.windows[to] = to, w
}

func (l *Limiter) dropEnded(now time.Time) {
	for len(l.order) > 0 && l.order[0].hasEnded(now) {
		l.dropOldest()
	}
}

func (l *Limiter) dropOldest() {
	delete(l.windows, l.order[0].key)
	l.order[0] = nil
	l.order = l.order[1:]
}

// hasEnded reports whether the window has ended. A clock that was set back ends it
// too: better a window too short than a caller shut out for a day.
func (w *window) hasEnded(now time.Time) bool {
	age := now.Sub(w.began)
	return age >= windowLength || age < 0
}
