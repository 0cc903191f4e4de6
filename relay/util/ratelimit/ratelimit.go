// Package ratelimit limits calls per minute by key, for a bounded number of keys.
package ratelimit

import (
	"sync"
	"time"
)

// Limiter counts calls in one-minute windows, each starting at a key's first call. When it
// holds its maximum number of keys, a new key evicts the oldest window. A flood of keys
// therefore neither grows memory nor locks out other callers. It is safe for concurrent
// use.
type Limiter struct {
	perMinute, maxKeys int
	mu                 sync.Mutex
	windows            map[string]*window
	order              []*window // oldest first
}

type window struct {
	key   string
	began time.Time
	calls int
}

const windowLength = time.Minute

// New returns a limiter that allows perMinute calls for each key, and tracks the given
// number of keys.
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

// Exhausted reports whether a call now would exceed the rate, without counting one. Use it to
// limit only failed calls.
func (l *Limiter) Exhausted(key string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	w, ok := l.windows[key]
	return ok && !w.hasEnded(now) && w.calls >= l.perMinute
}

// ResetsIn returns the time until a key's window ends, or 0 if it has none.
func (l *Limiter) ResetsIn(key string, now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	w, ok := l.windows[key]
	if !ok || w.hasEnded(now) {
		return 0
	}
	return windowLength - now.Sub(w.began)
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

// hasEnded reports whether the window has ended. Setting the clock back also ends it, so
// that a caller is not locked out until the clock catches up.
func (w *window) hasEnded(now time.Time) bool {
	age := now.Sub(w.began)
	return age >= windowLength || age < 0
}
