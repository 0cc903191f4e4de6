package worker

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// A worker locks files in the host's folder for itself, and for each task that it has taken.
// Unlike a lease, such a lock outlasts sleep, and ends with its process.
const (
	workerLocks = "worker" // the file has the worker's Status
	taskLocks   = "task"   // the file has the session of the task's command

	// Version 0.11.0 parses those two kinds, and ignores these.
	commandLocks = "command" // the file has a commandRecord; only the holder of the task's lock uses it
	standbyLocks = "standby" // the file gets the time of the worker's death, and is unlocked after that
)

// lockName identifies a lock file.
type lockName struct{ kind, mailbox, id string }

func (n lockName) pathIn(home string) string {
	return filepath.Join(home, n.kind+"."+n.mailbox+"."+n.id+".lock")
}

// listLocks returns the lock files of one kind, whether or not a process holds them.
func listLocks(home, kind string) (names []lockName, err error) {
	entries, err := os.ReadDir(home)
	for _, entry := range entries {
		name, isLock := strings.CutSuffix(entry.Name(), ".lock")
		if parts := strings.SplitN(name, ".", 3); isLock && len(parts) == 3 && parts[0] == kind {
			names = append(names, lockName{kind, parts[1], parts[2]})
		}
	}
	return names, err
}

// lockFile is a file that this process has locked. Unlike gofrs/flock, it gives access to the locked
// descriptor, which is needed to write the file and to notice its removal.
type lockFile struct{ *os.File }

var errLocked = errors.New("another worker has the lock")

// tryLock creates a file if necessary, and locks it. It returns errLocked instead of waiting.
func tryLock(path string) (lockFile, error) {
	for {
		if err := homefile.Touch(path); err != nil {
			return lockFile{}, err
		}
		f, err := openLocked(path, os.O_RDWR, unix.LOCK_EX)
		if !errors.Is(err, fs.ErrNotExist) { // otherwise its last holder has just removed it
			return lockFile{f}, err
		}
	}
}

// createLock locks a new file, and returns its random ID.
func createLock(home, kind, mailbox string) (lock lockFile, id string, err error) {
	for {
		id = rand.Text()
		lock, err = tryLock(lockName{kind, mailbox, id}.pathIn(home))
		if !errors.Is(err, errLocked) { // another process may hold the lock for a moment
			return lock, id, err
		}
	}
}

// openLocked opens a file and locks it. The error matches fs.ErrNotExist if the file was removed meanwhile.
func openLocked(path string, flag, how int) (*os.File, error) {
	f, err := safefile.OpenFile(path, flag|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	switch err = unix.Flock(int(f.Fd()), how|unix.LOCK_NB); {
	case errors.Is(err, unix.EWOULDBLOCK):
		err = errLocked
	case err != nil:
		err = fmt.Errorf("lock %s: %w", path, err)
	default:
		err = checkStillNamed(f)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// isHeld reports whether a worker holds the lock on a file. It creates no file.
func isHeld(path string) (bool, error) {
	f, err := openLocked(path, os.O_RDONLY, unix.LOCK_SH)
	switch {
	case err == nil:
		return false, f.Close()
	case errors.Is(err, errLocked):
		return true, nil
	}
	return false, ignoreMissing(err)
}

func checkStillNamed(f *os.File) error {
	opened, errOpened := f.Stat()
	named, errNamed := os.Lstat(f.Name())
	if err := errors.Join(errOpened, errNamed); err != nil || os.SameFile(opened, named) {
		return err
	}
	return fs.ErrNotExist
}

// write replaces the content in place, because a new file would not have the lock.
func (l lockFile) write(data []byte) error {
	if _, err := l.WriteAt(data, 0); err != nil {
		return err
	}
	return l.Truncate(int64(len(data)))
}

func (l lockFile) writeJSON[T commandRecord | Status](v T) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return l.write(data)
}

// release removes the file, if there is one, and unlocks it.
func (l lockFile) release() error {
	if l.File == nil {
		return nil
	}
	err := checkStillNamed(l.File)
	if err == nil {
		err = os.Remove(l.Name())
	}
	return errors.Join(ignoreMissing(err), l.Close())
}

// readSession returns the session in a task's lock file, or 0 if no command has started.
func readSession(r io.Reader) (session, error) {
	text, err := io.ReadAll(io.LimitReader(r, 32))
	pid, malformed := strconv.Atoi(string(text))
	if malformed != nil || pid <= 1 {
		return 0, err
	}
	return session(pid), err
}

// HasTask reports whether a running worker has locked a message, and so would stop its command on request.
func HasTask(home, mailbox, id string) (bool, error) {
	return isHeld(lockName{taskLocks, mailbox, id}.pathIn(home))
}

// IsOwnTask reports whether this process belongs to the command that a worker runs for a message.
// It accepts either sign of that, because a command may clear its children's variables, or give
// them a new session.
func IsOwnTask(home, mailbox, id string) (bool, error) {
	if os.Getenv(envTaskID) == id {
		return true, nil
	}
	f, err := safefile.Open(lockName{taskLocks, mailbox, id}.pathIn(home))
	if err != nil {
		return false, ignoreMissing(err)
	}
	s, errRead := readSession(f)
	own, errOwn := unix.Getsid(0)
	return s != 0 && int(s) == own, errors.Join(errRead, errOwn, f.Close())
}
