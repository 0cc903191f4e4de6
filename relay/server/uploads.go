package server

import (
	"sync"
	"time"
)

// uploadSet holds the requests that have memory for a body that is still arriving. Their
// signatures are not verified yet, so they must not keep that memory by going silent.
type uploadSet struct {
	mu          sync.Mutex
	interrupted map[*call]bool
}

func (u *uploadSet) add(c *call) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, ok := u.interrupted[c]; !ok {
		u.interrupted[c] = false
	}
}

// remove reports whether c was interrupted. If so, its connection is no longer usable.
func (u *uploadSet) remove(c *call) (interrupted bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	interrupted = u.interrupted[c]
	delete(u.interrupted, c)
	return interrupted
}

// interruptStalled makes the reads from stalled clients fail.
func (u *uploadSet) interruptStalled() {
	u.mu.Lock()
	defer u.mu.Unlock()
	for c := range u.interrupted {
		if c.conn.Stalled() && c.conn.SetReadDeadline(time.Unix(1, 0)) == nil { // on a closed connection, the read fails anyway
			u.interrupted[c] = true
		}
	}
}
