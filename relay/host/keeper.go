package host

import (
	"context"
	"errors"
	"sync"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/host/internal/wake"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// A Keeper keeps a home open between uses, because opening costs more than most of them. Each use
// sees the home as a new [Open] would. Between uses, it has no transaction. It is safe for concurrent use.
type Keeper struct {
	// Open opens the home, at the first use and whenever the open one cannot be used again.
	Open func(ctx context.Context) (*Host, error)

	// A host is closed before the next is opened, because a process's connections
	// to one file share its WAL index and the record of a failed sync.
	mu   sync.Mutex   // guards host, and the start of each use
	uses sync.RWMutex // each use shares it; lock it only with mu
	host *Host        // nil while the home is closed
}

var errRetired = errors.New("the home must be opened again")

// Use calls fn with the host, which is valid only during the call. fn must not call Use. A wait for mail
// in fn fails once the home must be opened again, which other uses wait for.
func (k *Keeper) Use(ctx context.Context, fn func(*Host) error) error {
	h, err := k.acquire(ctx)
	if err != nil {
		return err
	}
	err = fn(h)
	k.uses.RUnlock()
	if err == nil || ctx.Err() != nil || errkind.Of(Classify(err)) != errkind.ErrFailed {
		return err
	}
	// Closing checkpoints and removes the WAL, which may be all the space that a full disk can spare.
	return errors.Join(err, k.closeIfUnused(h))
}

// acquire returns a host that is current. Unless it fails, the caller shares k.uses.
func (k *Keeper) acquire(ctx context.Context) (*Host, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	// A cancelled check would look like a fault of the home, and interrupt its other uses.
	if k.host == nil || k.host.reloadFiles(context.WithoutCancel(ctx)) != nil { // opening reports a lasting problem, and explains it
		if err := k.reopen(ctx); err != nil {
			return nil, err
		}
	}
	k.uses.RLock()
	return k.host, nil
}

func (k *Keeper) reopen(ctx context.Context) error {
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

// Close ends any wait for mail, waits for every use to end, and closes the home.
func (k *Keeper) Close() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.closeHost()
}

func (k *Keeper) closeIfUnused(h *Host) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.host != h || !k.uses.TryLock() {
		return nil
	}
	k.uses.Unlock()
	return k.closeHost()
}

// closeHost is Close for a caller that holds k.mu.
func (k *Keeper) closeHost() error {
	h := k.host
	if h == nil {
		return nil
	}
	k.host = nil
	h.isRetired.Store(true)
	if !k.uses.TryLock() {
		h.sendSignal(wake.Mail)
		k.uses.Lock()
	}
	defer k.uses.Unlock()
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
	if h.isRetired.Load() {
		return errRetired
	}
	return hostdir.Check(h.opts.Home)
}
