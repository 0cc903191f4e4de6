package safefile

import (
	"time"

	"github.com/gofrs/flock"
)

// TryLockBriefly tries for about 300 ms to lock l, and reports whether it did. It counts attempts,
// because a deadline could pass before the first one if this process pauses.
func TryLockBriefly(l *flock.Flock) (bool, error) {
	const attempts, interval = 15, 20 * time.Millisecond
	for range attempts {
		if locked, err := l.TryLock(); locked || err != nil {
			return locked, err
		}
		time.Sleep(interval)
	}
	return false, nil
}
