package sqlite

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/gofrs/flock"
	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/internal/claim"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const (
	lockName       = "relay.lock"
	lockPoll       = 100 * time.Millisecond // how often a waiter tries again
	maxHolderBytes = 4 << 10                // the most that is read from the lock file
)

// A Holder describes the process that holds a store's lock. It is only for display: the
// operating system's lock decides who has the store.
type Holder struct {
	PID          int       `json:"pid"`
	Host         string    `json:"host"`
	DeploymentID string    `json:"deployment_id,omitempty"` // set only on Railway
	Since        time.Time `json:"since"`                   // when the lock was taken
}

// thisProcess describes the calling process. Since is left zero: it is filled
// in when the lock is taken.
func thisProcess() Holder {
	host, _ := os.Hostname() // the other fields are enough if this fails
	return Holder{PID: os.Getpid(), Host: host, DeploymentID: os.Getenv("RAILWAY_DEPLOYMENT_ID")}
}

// String describes the holder in a few words.
func (h Holder) String() string {
	if h.PID == 0 {
		return "an unknown process"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "pid %d", h.PID)
	if h.Host != "" {
		fmt.Fprintf(&b, " on host %s", h.Host)
	}
	if h.DeploymentID != "" {
		fmt.Fprintf(&b, ", deployment %s", h.DeploymentID)
	}
	if !h.Since.IsZero() {
		fmt.Fprintf(&b, ", since %s", h.Since.UTC().Format(time.RFC3339))
	}
	return b.String()
}

// LockedError reports that a store's lock could not be acquired in time.
type LockedError struct {
	Path   string // the lock file
	Holder Holder // zero if unknown
}

// Error returns one line that names the holder and says what to do.
func (e *LockedError) Error() string {
	return fmt.Sprintf("%s is held by %s: %s", e.Path, e.Holder, e.nextStep())
}

func (e *LockedError) nextStep() string {
	// Stopping the relay of one's own deployment would end the shell too.
	const besideRelay = "if that is a command, wait for it to end; for what works beside a running relay, see docs/troubleshoot/README.md#on-railway"
	switch {
	case e.Holder.DeploymentID != "" && e.Holder.DeploymentID != thisProcess().DeploymentID:
		return "wait for that deployment to end, or remove it, then try again"
	case e.Holder.PID == 0:
		return display.Advice("find it with `fuser "+e.Path+"` and stop it, then try again", besideRelay)
	}
	return display.Advice("stop that process, then try again", besideRelay)
}

// A Lock grants exclusive write access to a store. The operating system releases it when
// the process ends, even after a crash. The lock file is kept on purpose: removing it would
// let two processes lock different files with the same name.
type Lock struct {
	path        string
	file        *flock.Flock
	createdFile bool         // there was no lock file before
	restoreFile func() error // puts back what writeHolder replaced; may be nil
	claim       *claim.Claim // keeps other machines out of a network share, which the lock may not
}

// AcquireLock takes the lock of the store in dir and records this process in the lock file.
// If the lock is held, it waits up to wait, and calls notify (if set) once with the holder,
// which is zero if unknown. It returns a *LockedError on timeout, or ctx's cause if ctx
// ends first. On a network share, each attempt may take some seconds longer.
//
// It returns ErrNeedsImport for the folder of a TypeScript relay, whose lock file has the same
// name but does not lock this program out.
func AcquireLock(ctx context.Context, dir string, wait time.Duration, notify func(Holder)) (*Lock, error) {
	if err := CheckNotTypeScript(filepath.Join(dir, FileName)); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, lockName)
	tick := time.NewTicker(lockPoll)
	defer tick.Stop()
	end := time.NewTimer(wait)
	defer end.Stop()
	for waiting := false; ; waiting = true {
		l, err := tryLock(path)
		if err != nil {
			return nil, err
		}
		var refusal error = &LockedError{Path: path, Holder: readHolder(path)}
		if l != nil {
			if l.claim, err = claim.Acquire(ctx, filepath.Join(dir, FileName)); err == nil {
				l.writeHolder(thisProcess())
				return l, nil
			}
			if releaseErr := l.Release(); releaseErr != nil || !errors.Is(err, claim.ErrInUse) {
				return nil, errors.Join(fmt.Errorf("lock the store: %w", err), releaseErr)
			}
			refusal = fmt.Errorf("the store is on a network share, and %w: %w", claim.ErrInUse, refusal)
		}
		if wait <= 0 {
			return nil, refusal
		}
		if !waiting && notify != nil {
			notify(readHolder(path))
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for %s: %w", path, context.Cause(ctx))
		case <-end.C:
			return nil, refusal
		case <-tick.C:
		}
	}
}

// CreatedFile reports whether taking this lock created the lock file, which means that agentmbx
// has never opened a store in the folder.
func (l *Lock) CreatedFile() bool { return l.createdFile }

// Undo releases the lock, and leaves the lock file as it was before. If that removes the
// file, a waiting process detects the removal and creates a new one.
func (l *Lock) Undo() error {
	var err error
	if l.createdFile {
		err = errors.Join(l.claim.Undo(), os.Remove(l.path))
	} else if l.restoreFile != nil {
		_ = l.restoreFile() // as in writeHolder
	}
	return errors.Join(err, l.Release())
}

// Release releases the lock.
func (l *Lock) Release() error {
	l.restoreFile = nil // the file may soon name another holder
	if err := errors.Join(l.claim.Release(), l.file.Close()); err != nil {
		return fmt.Errorf("release %s: %w", l.path, err)
	}
	return nil
}

// ReadHolder reports whether the lock of the store in dir is held, and by which process.
// The Holder is zero if the lock is free or the lock file is unreadable. ReadHolder briefly
// takes a shared lock, which does not affect a holder. A process that tries to lock at that
// moment retries at its next poll. On a network share, it may take some seconds to find out
// whether another machine has the store.
func ReadHolder(dir string) (h Holder, held bool, err error) {
	path := filepath.Join(dir, lockName)
	if err := checkLockFile(path); err != nil {
		return Holder{}, false, err
	}
	f := flock.New(path, flock.SetFlag(os.O_RDONLY|unix.O_NOFOLLOW))
	ok, err := f.TryRLock()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return Holder{}, false, nil
	case err != nil:
		return Holder{}, false, fmt.Errorf("check the store's lock: %w", safefile.ExplainOwner(err))
	case !ok:
		return readHolder(path), true, f.Close()
	}
	if err := f.Close(); err != nil {
		return Holder{}, false, err
	}
	if held, err = claim.InUse(context.Background(), filepath.Join(dir, FileName)); !held {
		return Holder{}, false, err
	}
	return readHolder(path), true, nil
}

// tryLock takes the lock at path, or returns nil if another process holds it.
func tryLock(path string) (*Lock, error) {
	if err := checkLockFile(path); err != nil {
		return nil, err
	}
	_, err := os.Lstat(path)
	made := errors.Is(err, fs.ErrNotExist)
	f := flock.New(path,
		flock.SetFlag(os.O_CREATE|os.O_RDWR|unix.O_NOFOLLOW),
		flock.SetPermissions(0o600))
	ok, err := f.TryLock()
	if err != nil {
		return nil, fmt.Errorf("lock the store: %w", safefile.ExplainOwner(err)) // err already names the path
	}
	if !ok {
		return nil, f.Close()
	}
	// The file may have been replaced between opening and locking it. The lock would then be
	// on a file that no other process opens.
	locked, err := f.Stat()
	if err == nil {
		var now fs.FileInfo
		if now, err = os.Lstat(path); err == nil && os.SameFile(locked, now) {
			return &Lock{path: path, file: f, createdFile: made}, nil
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, errors.Join(fmt.Errorf("lock the store: %w", err), f.Close())
	}
	return nil, f.Close()
}

// checkLockFile rejects anything but a regular file. With a symbolic link, two stores could
// share one lock, or locking could overwrite another file.
func checkLockFile(path string) error {
	fi, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("check the store's lock: %w", safefile.ExplainOwner(err))
	}
	if !fi.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file: remove it and try again", path)
	}
	return nil
}

// writeHolder writes h into the lock file, in place. It ignores errors, because the disk
// may be full and the lock works without a recorded holder. Opening the file a second time
// is harmless, because a flock belongs to the open file that took it. A file that is too
// large for a holder belongs to another program, and is left alone.
func (l *Lock) writeHolder(h Holder) {
	if h.Since.IsZero() {
		h.Since = time.Now().UTC()
	}
	b, err := json.Marshal(h)
	if err != nil {
		return
	}
	before, err := l.file.Stat()
	if err != nil || before.Size() >= maxHolderBytes {
		return
	}
	previous, err := readLockFile(l.path)
	if err != nil {
		return
	}
	l.restoreFile = func() error {
		return errors.Join(writeLockFile(l.path, previous, before.Mode()), os.Chtimes(l.path, time.Time{}, before.ModTime()))
	}
	_ = writeLockFile(l.path, append(b, '\n'), 0o600)
}

func writeLockFile(path string, content []byte, mode fs.FileMode) error {
	f, err := safefile.OpenOwned(path, os.O_WRONLY|os.O_TRUNC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	return errors.Join(err, f.Chmod(mode), f.Close())
}

func readLockFile(path string) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, maxHolderBytes))
}

// readHolder returns the holder in the lock file, or a zero Holder if the contents are
// invalid or unprintable.
func readHolder(path string) Holder {
	b, err := readLockFile(path)
	if err != nil {
		return Holder{}
	}
	var h Holder
	if json.Unmarshal(b, &h) != nil || h.PID <= 0 || !isPrintable(h.Host) || !isPrintable(h.DeploymentID) {
		return Holder{}
	}
	return h
}

// isPrintable reports whether s is short and free of control characters.
func isPrintable(s string) bool {
	return len(s) <= 256 && display.Printable(s)
}
