package sqlite

import "sync"

const (
	largeCommit = 256 << 10 // bytes of mail
	ampleSpace  = 256 << 20 // with less, only the writer decides when the database grows
)

// checkpointer copies the WAL into the database after a large commit, while the writer
// runs the next group. The writer's automatic checkpoint then has little left to copy.
type checkpointer struct {
	running sync.Mutex // held during a checkpoint, also by the writer
	c       *conn
}

// start begins a checkpoint unless one is running.
func (k *checkpointer) start() {
	if k.c == nil || !k.running.TryLock() {
		return
	}
	go func() {
		defer k.running.Unlock()
		// A failed sync stops the store through its guard. After any other error the frames
		// do not count as copied, so the writer's next checkpoint copies them.
		_, _ = checkpoint(k.c, "PASSIVE")
	}()
}

func (k *checkpointer) close() error {
	k.running.Lock()
	defer k.running.Unlock()
	c := k.c
	k.c = nil
	if c == nil {
		return nil
	}
	return c.Close()
}
