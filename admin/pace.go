package admin

import (
	"sync"
	"time"
)

const (
	paceSlice = 2 * time.Millisecond // work between two pauses
	maxPause  = 5 * time.Millisecond // so that waiting for a slow link is not doubled
)

// paced wraps a progress function so that, while mail arrives, the work that calls it
// pauses about half of the time. On two cores it would otherwise double push latency.
func (l *Local) paced(progress func(stage string, done, total int64)) func(stage string, done, total int64) {
	var mu sync.Mutex
	resumed, accepted := time.Now(), l.o.Relay.Counts().Accepted
	return func(stage string, done, total int64) {
		progress(stage, done, total)
		mu.Lock()
		defer mu.Unlock()
		worked := time.Since(resumed)
		if worked < paceSlice {
			return
		}
		if n := l.o.Relay.Counts().Accepted; n != accepted {
			accepted = n
			time.Sleep(min(worked, maxPause))
		}
		resumed = time.Now()
	}
}
