package claim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// abandonAfter is the age at which this machine removes one of its own claims whose process it
// cannot look up, such as that of a killed container.
const abandonAfter = 24 * time.Hour

// FolderName returns the name of the claims folder beside the database with the given name.
func FolderName(database string) string { return "." + database + ".claims" }

// A folder holds the claims on one database.
type folder struct{ database string }

func (f folder) path() string {
	return filepath.Join(filepath.Dir(f.database), FolderName(filepath.Base(f.database)))
}

func (f folder) file(h holder) string { return filepath.Join(f.path(), h.fileName()) }

func (f folder) add(h holder) error {
	if err := safefile.Mkdir(f.path(), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	file, err := safefile.OpenOwned(f.file(h), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	return file.Close()
}

// remove removes a claim. One that has to stay on a read-only disk expires.
func (f folder) remove(h holder) error {
	if err := os.Remove(f.file(h)); err != nil && !isGone(err) && !isUnwritable(err) {
		return err
	}
	return nil
}

// touch changes a claim's stamp. Closing the file sends the change to the server.
func (f folder) touch(h holder, renewal uint64) error {
	file, err := os.OpenFile(f.file(h), os.O_WRONLY|syscall.O_NOFOLLOW, 0)
	if err == nil {
		_, err = fmt.Fprintf(file, "%020d\n", renewal)
		err = errors.Join(err, file.Close())
	}
	if err == nil || isGone(err) {
		return err
	}
	return unix.Utimes(f.file(h), nil) // needs neither free space nor a descriptor
}

// stamp returns a value that each renewal of a claim changes.
func (f folder) stamp(h holder) (string, error) {
	if err := refresh(f.file(h)); err != nil {
		return "", err
	}
	file, err := os.OpenFile(f.file(h), os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return "", safefile.ExplainOwner(err)
	}
	defer file.Close()
	st, err := file.Stat()
	if err != nil {
		return "", err
	}
	content, err := io.ReadAll(io.LimitReader(file, 64))
	return fmt.Sprint(st.ModTime().UnixNano(), content), err
}

// list returns the claims of self's machine, apart from self, and those that keep it out.
func (f folder) list(self holder) (own, others []holder, err error) {
	entries, err := os.ReadDir(f.path())
	if err != nil && !isGone(err) {
		return nil, nil, safefile.ExplainOwner(err)
	}
	for _, e := range entries {
		switch h, ok := parseHolder(e.Name()); {
		case !ok || h == self:
		case h.sameMachine(self) && !h.takeover:
			own = append(own, h)
		default:
			others = append(others, h)
		}
	}
	return own, others, nil
}

// A sighting is a claim's stamp, and when this process first read it.
type sighting struct {
	stamp string
	at    time.Time
}

// watch waits until every claim of another machine is released or stale, and returns the stale
// ones. It returns ErrInUse if one is renewed, or if new ones keep appearing.
func (f folder) watch(ctx context.Context, self holder) (map[holder]sighting, error) {
	seen := map[holder]sighting{}
	for began := time.Now(); ; {
		now := time.Now() // before reading, so that a pause of this process expires no claim
		_, others, err := f.list(self)
		if err != nil {
			return nil, err
		}
		maps.DeleteFunc(seen, func(h holder, _ sighting) bool { return !slices.Contains(others, h) })
		waiting := false
		for _, h := range others {
			stamp, err := f.stamp(h)
			first, known := seen[h]
			switch {
			case isGone(err):
				delete(seen, h)
				continue
			case err != nil:
				return nil, err
			case !known || h.ended(self):
				seen[h] = sighting{stamp, time.Now()}
			case stamp != first.stamp:
				return nil, f.inUseError(h)
			}
			if h.ended(self) || now.Sub(seen[h].at) >= expiry {
				continue
			}
			if now.Sub(began) > 3*expiry {
				return nil, f.inUseError(h)
			}
			waiting = true
		}
		if !waiting {
			return seen, nil
		}
		if err := pause(ctx, pollEvery); err != nil {
			return nil, err
		}
	}
}

func (f folder) inUseError(h holder) error {
	return fmt.Errorf("%s is on a network share, and %w (pid %d on %s): run the command on that machine, or stop agentmbx there first",
		filepath.Base(f.database), ErrInUse, h.pid, h.host)
}

// takeOver removes stale claims. Renaming one makes its holder stop and selects one process to
// clean up. Under its new name the file keeps every process out until that is done.
func (f folder) takeOver(self holder, stale map[holder]sighting) error {
	for h, seen := range stale {
		marker := self
		marker.nonce, marker.takeover = newNonce(), true
		if err := os.Rename(f.file(h), f.file(marker)); isGone(err) {
			continue
		} else if err != nil {
			return fmt.Errorf("take over %s from %s: %w", f.database, h.host, safefile.ExplainOwner(err))
		}
		stamp, err := f.stamp(marker)
		if err != nil {
			return err
		}
		if stamp != seen.stamp {
			continue // its holder trusts a renewal that came just now, so the marker must expire too
		}
		if err := f.removeWALIndex(self); err != nil {
			return err
		}
		if err := f.remove(marker); err != nil {
			return err
		}
	}
	return nil
}

// removeWALIndex removes the -shm file, which SQLite rebuilds from the WAL. A paused machine
// still has it mapped, and would write its old pages over the new index when it resumes. The
// file stays if this machine is using it.
func (f folder) removeWALIndex(self holder) error {
	own, _, err := f.list(self)
	if err != nil || slices.ContainsFunc(own, func(h holder) bool { return !h.ended(self) }) {
		return err
	}
	path := f.database + "-shm"
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if isGone(err) {
		return nil
	}
	if err != nil {
		return safefile.ExplainOwner(err)
	}
	// An earlier release makes no claim, but it holds a lock. Remote locks have no positive PID.
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	lockErr := unix.FcntlFlock(file.Fd(), unix.F_GETLK, &lock)
	if err := file.Close(); err != nil {
		return err
	}
	if lockErr == nil && lock.Type != unix.F_UNLCK && lock.Pid > 0 {
		return nil
	}
	if err := os.Remove(path); err != nil && !isGone(err) {
		return safefile.ExplainOwner(err)
	}
	return nil
}

// removeAbandoned removes the claims that killed processes of this machine left. They do not
// keep it out, but they would delay another machine.
func (f folder) removeAbandoned(self holder) error {
	own, _, err := f.list(self)
	for _, h := range own {
		if h.ended(self) || f.olderBy(h, self) > abandonAfter {
			err = errors.Join(err, f.remove(h))
		}
	}
	return err
}

// olderBy compares two claims by the share's own clock. It returns 0 if either is missing.
func (f folder) olderBy(h, self holder) time.Duration {
	theirs, err := os.Lstat(f.file(h))
	if err != nil {
		return 0
	}
	ours, err := os.Lstat(f.file(self))
	if err != nil {
		return 0
	}
	return ours.ModTime().Sub(theirs.ModTime())
}

// refreshDatabase drops what this machine cached while another was writing. With an old size,
// SQLite would miss the end of the WAL. With the name of a removed file, it could not create
// a new one, so that must leave the cache first.
func (f folder) refreshDatabase(ctx context.Context) error {
	began := time.Now()
	for _, suffix := range []string{"", "-wal", "-shm"} {
		path := f.database + suffix
		err := refresh(path)
		for isGone(err) && nameIsCached(path) && time.Since(began) < expiry {
			if err = pause(ctx, pollEvery); err == nil {
				err = refresh(path)
			}
		}
		if err != nil && !isGone(err) {
			return err
		}
	}
	return nil
}
