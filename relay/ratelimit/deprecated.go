package ratelimit

import "time"

// Spent is the former name of [Limiter.Exhausted].
//
// Deprecated: Use [Limiter.Exhausted].
func (l *Limiter) Spent(key string, now time.Time) bool { return l.Exhausted(key, now) }
