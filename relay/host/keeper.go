package host

import (
	"context"
	"errors"
	"sync"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// A Keeper keeps a home open between uses, because opening costs more than most of them. Each use
// sees the home as a new [Open] would. Between uses, it has no transaction. It is safe for concurrent use.
type Keeper struct {
	// Open opens the home, at the first use and whenever the open one cannot be used again.
	Open func(ctx context.Context) (*Host, error)

	// Each use shares mu. A host is closed before the next is opened, because a process's
	// connections to one file share its WAL index and the record of a failed sync.
	mu   sync.RWMutex
	host *Host // nil while the home is closed
}

// Use calls fn with the host, which is valid only during the call. fn must not call Use. A wait for mail
// in fn fails once the home must be opened again, which other uses wait for.
func (k *Keeper) Use(ctx context.Context, fn func(*Host) error) error {
	h, err := k.acquire(ctx)
	if err != nil {
		return err
	}
	err = fn(h)
	k.mu.RUnlock()
	// Closing checkpoints and removes the WAL, which may be all the space that a full disk can spare.
	if isUnexpected(err) && k.mu.TryLock() {
		defer k.mu.Unlock()
		return errors.Join(err, k.closeHost())
	}
	return err
}

func isUnexpected(err error) bool {
	return err != nil && errkind.Of(Classify(err)) == errkind.ErrFailed
}

// acquire returns a host that is current. Unless it fails, the caller shares k.mu.
func (k *Keeper) acquire(ctx context.Context) (*Host, error) {
	for reopened := false; ; reopened = true {
		k.mu.RLock()
		h := k.host
		var err error
		if h != nil {
			if err = h.reloadFiles(ctx); err == nil {
				return h, nil
			}
		}
		k.mu.RUnlock()
		if err != nil && reopened {
			return nil, err
		}
		if err := k.reopen(ctx, h); err != nil { // unlike reloadFiles, it explains what is wrong with the home
			return nil, err
		}
	}
}

// reopen replaces stale, which may be nil, unless another use has done so.
func (k *Keeper) reopen(ctx context.Context, stale *Host) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.host != stale {
		return nil
	}
	if err := k.closeHost(); err != nil {
		return err
	}
	h, err := k.Open(ctx)
	if err != nil {
		return err
	}
	if err := h.db.Connect(); err != nil {
		return errors.Join(err, h.Close())
	}
	h.isKept, k.host = true, h
	return nil
}

// Close waits for every use to end, and closes the home.
func (k *Keeper) Close() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.closeHost()
}

func (k *Keeper) closeHost() error {
	h := k.host
	if h == nil {
		return nil
	}
	k.host = nil
	return h.Close()
}

// checkKept repeats the checks of Open, if a Keeper has the host.
func (h *Host) checkKept(ctx context.Context) error {
	if !h.isKept {
		return nil
	}
	if err := h.db.CheckCurrent(ctx); err != nil {
		return err
	}
	return hostdir.Check(h.opts.Home)
}
