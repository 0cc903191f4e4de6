package backupjobs

import (
	"sync"
	"time"
)

const (
	workSlice = 2 * time.Millisecond // work between two pauses
	maxPause  = 5 * time.Millisecond // caps the pause after a slice that waited on a slow link
)

// throttleProgress wraps a progress function so that, while mail arrives, the work that calls it
// pauses about half of the time. On two cores it would otherwise double push latency.
func (e *env) throttleProgress(progress func(stage string, done, total int64)) func(stage string, done, total int64) {
	var mu sync.Mutex
	resumed, accepted := time.Now(), e.Relay.Counts().Accepted
	return func(stage string, done, total int64) {
		progress(stage, done, total)
		mu.Lock()
		defer mu.Unlock()
		worked := time.Since(resumed)
		if worked < workSlice {
			return
		}
		if n := e.Relay.Counts().Accepted; n != accepted {
			accepted = n
			time.Sleep(min(worked, maxPause))
		}
		resumed = time.Now()
	}
}
