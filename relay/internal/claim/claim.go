// Package claim keeps an SQLite database on a network share to one machine at a time.
//
// SQLite's WAL requires every process to share locks and memory. Only those that use the
// same mount on the same kernel do, so that is what "machine" means here. The protocol
// relies on neither file locks nor the machines' clocks agreeing:
//
//   - Before a process opens the database, it creates a file in the database's claims folder,
//     and then lists the folder. It proceeds only if no file is from another machine.
//   - It rewrites its file every second, and removes the file after closing the database.
//   - Another machine's file that changes is in use. One that stays the same for ten seconds
//     is taken over. So is, at once, that of a process that is known to have ended.
//   - A process that was paused renews its claim before it writes again, and stops permanently
//     if the claim was taken over.
//
// On a local disk there are no claims, unless the folder exists: a machine that mounts this
// disk has then used the database.
package claim

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const (
	renewEvery = time.Second
	trustFor   = 3 * time.Second  // how long after a renewal the holder writes without another
	expiry     = 10 * time.Second // how long a claim must stay the same before a takeover
	pollEvery  = 100 * time.Millisecond
)

var (
	// ErrInUse matches the refusal of a database that another machine has open.
	ErrInUse = errors.New("another machine is using it")
	// ErrLost matches the error of [Claim.Check].
	ErrLost = errors.New("another machine took it over")
)

// A Claim is this process's right to use a database. A nil Claim, as on a local disk, is
// valid and does nothing. It is safe for concurrent use.
type Claim struct {
	folder folder
	holder holder

	renewedAt atomic.Pointer[time.Time] // when the last successful renewal began
	lost      atomic.Bool
	stop      func() // ends the renewals and waits for them

	mu       sync.Mutex
	created  bool // false while the disk is full or read-only
	released bool
	renewals uint64
}

// Acquire claims the database at path, which need not exist yet. Call it before SQLite opens
// the file, because even closing a database checkpoints its WAL. If another machine has a
// claim, Acquire waits until that is released, renewed or expired, and returns ErrInUse if it
// is renewed.
//
// A full or read-only disk is not an error. The claim is then made as soon as it can be.
func Acquire(ctx context.Context, path string) (*Claim, error) {
	f, self, err := locate(path)
	if f == nil || err != nil {
		return nil, err
	}
	return acquire(ctx, *f, self)
}

// InUse reports whether another machine has the database at path open. It waits as Acquire
// does, but changes nothing.
func InUse(ctx context.Context, path string) (bool, error) {
	f, self, err := locate(path)
	if f == nil || err != nil {
		return false, err
	}
	_, err = f.watch(ctx, self)
	if errors.Is(err, ErrInUse) {
		return true, nil
	}
	return false, err
}

// locate returns the claims folder of a database and this process's identity there. The folder
// is nil if the database needs no claims.
func locate(path string) (*folder, holder, error) {
	if target, err := filepath.EvalSymlinks(path); err == nil { // a new database is not a link
		path = target
	}
	f := &folder{database: path}
	if _, err := os.Lstat(f.path()); err != nil && safefile.ShareType(filepath.Dir(path)) == "" {
		return nil, holder{}, nil
	}
	self, err := thisProcess(filepath.Dir(path))
	return f, self, err
}

func acquire(ctx context.Context, f folder, self holder) (*Claim, error) {
	c := &Claim{folder: f, holder: self}
	for {
		stale, err := f.watch(ctx, self)
		if err == nil {
			err = f.takeOver(self, stale)
		}
		if errors.Is(err, syscall.EROFS) { // no other machine is using it, and this machine cannot write
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		err = c.create()
		if err == nil || isUnwritable(err) {
			break
		}
		if !errors.Is(err, ErrInUse) {
			return nil, err
		}
		// Two machines that arrive together both withdraw, so they retry at different times.
		if err := pause(ctx, rand.N(pollEvery)); err != nil {
			return nil, err
		}
	}
	c.startRenewing()
	if err := errors.Join(f.removeAbandoned(self), f.refreshDatabase(ctx)); err != nil {
		return nil, errors.Join(err, c.Release())
	}
	return c, nil
}

// create makes c's file. If another machine then has one too, it removes the file and returns
// ErrInUse. Of two machines that do so together, at least one sees the other.
func (c *Claim) create() error {
	began := time.Now()
	if err := c.folder.add(c.holder); err != nil {
		return err
	}
	_, others, err := c.folder.list(c.holder)
	if err == nil && len(others) > 0 {
		err = ErrInUse
	}
	if err != nil {
		return errors.Join(err, c.folder.remove(c.holder))
	}
	c.created = true
	c.renewedAt.Store(&began)
	return nil
}

func (c *Claim) startRenewing() {
	stop := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		tick := time.NewTicker(renewEvery)
		defer tick.Stop()
		for {
			select {
			case <-stop:
				return
			case <-tick.C:
				c.renew()
			}
		}
	})
	c.stop = sync.OnceFunc(func() {
		close(stop)
		running.Wait()
	})
}

// renew changes c's file, or finds that the claim is lost. Any other failure leaves the claim
// untrusted, so that each write tries again. It does not stop those writes, which report a
// failing disk themselves.
func (c *Claim) renew() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.released || c.lost.Load() {
		return
	}
	if !c.created {
		_, others, _ := c.folder.list(c.holder)
		c.lost.Store(len(others) > 0 || errors.Is(c.create(), ErrInUse))
		return
	}
	began := time.Now()
	c.renewals++
	switch err := c.folder.touch(c.holder, c.renewals); {
	case err == nil:
		c.renewedAt.Store(&began)
	case isGone(err):
		c.lost.Store(true)
	}
}

// Check returns ErrLost if another machine has taken the database over. Call it before each
// write, and before reporting a commit. It touches the disk only if a renewal is overdue.
func (c *Claim) Check() error {
	if c == nil {
		return nil
	}
	if !c.trusted() {
		c.renew()
	}
	if c.lost.Load() {
		return fmt.Errorf("%s: %w while this process was paused or cut off, or its claim file was removed; writing has stopped to protect what is stored: use it on one machine only", c.folder.database, ErrLost)
	}
	return nil
}

// trusted reports whether the last renewal is too recent for a takeover. It reads the wall
// clock too, because the monotonic clock stops while a machine sleeps.
func (c *Claim) trusted() bool {
	at, now := c.renewedAt.Load(), time.Now()
	return at != nil && now.Sub(*at) < trustFor && now.Round(0).Sub(*at).Abs() < trustFor
}

// Release gives up the claim. Call it after closing the database. It may be called again.
func (c *Claim) Release() error {
	if c == nil {
		return nil
	}
	c.stop()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.released {
		return nil
	}
	c.released = true
	return c.folder.remove(c.holder)
}

// Undo is Release for a database that was not created after all. It also removes the claims
// folder, unless another process has a claim.
func (c *Claim) Undo() error {
	if err := c.Release(); c == nil || err != nil {
		return err
	}
	err := os.Remove(c.folder.path())
	if isGone(err) || isUnwritable(err) || errors.Is(err, fs.ErrExist) { // not empty
		return nil
	}
	return safefile.ExplainOwner(err)
}

func isGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESTALE)
}

func isUnwritable(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) || errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrPermission)
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}
