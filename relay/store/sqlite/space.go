package sqlite

import (
	"errors"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// diskSpace monitors free disk space. New mail is refused before the disk is full, so that
// pulls and acks, which also need space, keep working. If the disk fills up anyway, a small
// reserve file is deleted, because a database in WAL mode cannot even be opened on a full
// disk.
type diskSpace struct {
	reservePath string
	dir         string
	measure     func(dir string) (free, size int64, err error)
	log         *slog.Logger
	low         atomic.Bool

	pageSize int64 // of this database; imported ones have smaller pages

	// In bytes, as last measured.
	reusable atomic.Int64 // free pages in the database
	pending  atomic.Int64 // what checkpointing an oversized WAL will add to the database file
	lastFree atomic.Int64 // free disk space
	walLimit atomic.Int64 // a longer WAL is oversized
}

const maxReserve = 16 << 20 // the reserve file's size; a small disk reserves a twentieth instead

func reserveSize(size int64) int64 { return min(maxReserve, size/20) }

// walPages returns how many pages the WAL may reach before a checkpoint. That is half the
// reserve, so that deleting the reserve frees enough space for the checkpoint.
func (s *diskSpace) walPages() int64 {
	_, size, err := s.measure(s.dir)
	if err != nil {
		size = 0
	}
	return walPagesFor(size)
}

func walPagesFor(size int64) int64 { return max(reserveSize(size)/2/dbfile.PageSize, 64) }

func newDiskSpace(dir string, measure func(string) (int64, int64, error), log *slog.Logger) *diskSpace {
	if measure == nil {
		measure = safefile.Space
	}
	return &diskSpace{reservePath: filepath.Join(dir, reserveName), dir: dir, measure: measure, log: log}
}

// mailHeadroom returns how many bytes of new mail one group may store, or 0 if new mail is
// refused. The limit leaves half of store.LeastFree unused. It costs a system call, so the
// writer calls it once per group.
func (s *diskSpace) mailHeadroom() int64 {
	free, size, err := s.measure(s.dir)
	if err != nil {
		return math.MaxInt64 // a full disk will fail the write instead
	}
	s.lastFree.Store(free)
	s.walLimit.Store(walLimit(walPagesFor(size)))
	kept := store.LeastFree(size)
	// Space for the checkpoint is set aside. Free pages count only in part: new mail
	// reuses them, but goes through the WAL first.
	free -= s.pending.Load()
	usable := free + min(s.reusable.Load(), kept/2)
	switch low := s.low.Load(); {
	case !low && usable < kept:
		s.low.Store(true)
		s.log.Error("disk nearly full: new mail is refused until space is freed", "dir", s.dir, "free_bytes", free, "needed_bytes", kept)
	case low && usable >= kept+kept/4+s.reserveShortfall(size): // the reserve is rewritten after the group
		s.low.Store(false)
		s.log.Info("disk space is available again: accepting new mail", "dir", s.dir, "free_bytes", free)
	}
	if s.low.Load() {
		return 0
	}
	return free - s.reserveShortfall(size) - kept/2
}

// reserveShortfall returns how many bytes the reserve file is missing.
func (s *diskSpace) reserveShortfall(size int64) int64 {
	st, err := os.Lstat(s.reservePath)
	if err != nil {
		return reserveSize(size)
	}
	return max(reserveSize(size)-st.Size(), 0)
}

// hasFreeSpace reports whether there is space for new mail.
func (s *diskSpace) hasFreeSpace() bool { return s.mailHeadroom() > 0 }

// handleDiskFull refuses new mail and deletes the reserve after a write failed on a full
// disk. It reports whether that changed anything, in which case a retry of acks may
// succeed.
func (s *diskSpace) handleDiskFull() (again bool) {
	if again = !s.low.Swap(true); again {
		s.log.Error("disk full: new mail is refused until space is freed; deleting the reserve file so that acks still work", "dir", s.dir)
	}
	return s.releaseReserve() || again
}

// beforeOpen deletes the reserve if space is low, so that the database can be opened.
func (s *diskSpace) beforeOpen() {
	if !s.hasFreeSpace() {
		s.releaseReserve()
	}
}

func (s *diskSpace) afterOpen() {
	_ = s.hasFreeSpace() // updates s.low for restoreReserve
	s.restoreReserve()
}

func (s *diskSpace) releaseReserve() (gave bool) {
	err := os.Remove(s.reservePath)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("cannot delete the reserve file; its disk space stays in use", "err", err)
	}
	return err == nil
}

// restoreReserve rewrites the reserve file, unless space is low. The file holds real
// blocks, because deleting a sparse file would free nothing.
func (s *diskSpace) restoreReserve() {
	_, size, err := s.measure(s.dir)
	if err != nil || s.low.Load() || s.reserveShortfall(size) == 0 {
		return
	}
	if err := writeReserve(s.reservePath, reserveSize(size)); err != nil {
		s.log.Warn("cannot write the reserve file; if the disk fills up, you must free space manually", "err", err)
		s.releaseReserve()
	}
}

func writeReserve(path string, size int64) error {
	f, err := safefile.OpenOwned(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	const chunk = 256 << 10
	for zeros := make([]byte, chunk); size > 0 && err == nil; size -= chunk {
		_, err = f.Write(zeros[:min(size, chunk)])
	}
	return errors.Join(err, f.Close())
}
