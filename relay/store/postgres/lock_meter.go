package postgres

import (
	"sync"
	"time"
)

// The share of the write lock is measured over lockPeriods periods, the last of which has not ended.
const (
	lockPeriod  = 10 * time.Second
	lockPeriods = 13
)

// lockMeter adds up how long this process has held the write lock recently. Safe for concurrent use.
type lockMeter struct {
	now func() time.Time

	mu      sync.Mutex
	periods [lockPeriods]struct {
		number int64
		held   time.Duration
	}
}

func (m *lockMeter) currentPeriod() int64 { return m.now().UnixMilli() / lockPeriod.Milliseconds() }

// add records a hold that has just ended.
func (m *lockMeter) add(held time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	number := m.currentPeriod()
	p := &m.periods[uint64(number)%lockPeriods]
	if p.number != number {
		p.number, p.held = number, 0
	}
	p.held += held
}

// LockShare returns the share of the last two minutes, from 0 to 1, for which this process held the write lock.
func (s *Store) LockShare() float64 {
	m := &s.lockMeter
	m.mu.Lock()
	defer m.mu.Unlock()
	current, held := m.currentPeriod(), time.Duration(0)
	for _, p := range m.periods {
		if age := current - p.number; age > 0 && age < lockPeriods {
			held += p.held
		}
	}
	return min(1, float64(held)/float64((lockPeriods-1)*lockPeriod))
}
