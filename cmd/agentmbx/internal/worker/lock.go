package worker

import (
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
	"github.com/agentmbx/agentmbx/relay/safefile"
)

// A worker locks one file in the host's folder for itself, and one for each task that it has taken.
// Unlike a lease, such a lock outlasts sleep, and ends with its process.
const (
	workerLocks = "worker" // the file has the worker's Status
	taskLocks   = "task"   // the file has the session of the task's command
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

// release removes the file and unlocks it.
func (l lockFile) release() error {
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

// stopLeftovers stops the processes that are still working on a task after their worker has died.
func (l lockFile) stopLeftovers(id string) error {
	s, err := readSession(l)
	if err != nil || s == 0 {
		return err
	}
	if runs, err := s.runsTask(id); !runs {
		return err
	}
	return s.stop()
}

// cleanUpLocks removes the lock files that the mailbox's dead workers have left, and stops their commands.
func cleanUpLocks(home, mailbox string) error {
	workers, errWorkers := listLocks(home, workerLocks)
	tasks, errTasks := listLocks(home, taskLocks)
	errs := []error{errWorkers, errTasks}
	for _, name := range append(workers, tasks...) {
		if name.mailbox != mailbox {
			continue
		}
		lock, err := tryLock(name.pathIn(home))
		if errors.Is(err, errLocked) {
			continue
		}
		if err == nil {
			err = errors.Join(lock.stopLeftovers(name.id), lock.release())
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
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
