package sqlite

import (
	"errors"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/owner"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// diskSpace watches the room on the device. New mail is refused before the disk is
// full, so that pulls and acks, which need room too, go on; and a small
// reserve file is given back when it fills up all the same, since a database
// with a write-ahead log cannot even be opened without room.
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
	lastFree atomic.Int64 // free on the device
	walLimit atomic.Int64 // a longer WAL is oversized
}

const maxReserve = 16 << 20 // the reserve file, or a twentieth of a small device

func reserveSize(size int64) int64 { return min(maxReserve, size/20) }

// walPages is how long the log may grow before it is folded into the database:
// half the reserve, so that the reserve is room enough to fold it.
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

// mailHeadroom is how much new mail one group may take, 0 when it is refused: no
// more than leaves half of what is kept. It costs one system call; the writer
// asks once a group.
func (s *diskSpace) mailHeadroom() int64 {
	free, size, err := s.measure(s.dir)
	if err != nil {
		return math.MaxInt64 // the write itself will tell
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
	case low && usable >= kept+kept/4+s.reserveShortfall(size): // and room for the reserve, which is written after the group
		s.low.Store(false)
		s.log.Info("disk space is available again: accepting new mail", "dir", s.dir, "free_bytes", free)
	}
	if s.low.Load() {
		return 0
	}
	return free - s.reserveShortfall(size) - kept/2
}

// reserveShortfall is what the reserve file lacks.
func (s *diskSpace) reserveShortfall(size int64) int64 {
	st, err := os.Lstat(s.reservePath)
	if err != nil {
		return reserveSize(size)
	}
	return max(reserveSize(size)-st.Size(), 0)
}

// hasFreeSpace reports whether there is any for new mail.
func (s *diskSpace) hasFreeSpace() bool { return s.mailHeadroom() > 0 }

// handleDiskFull is called when a write met a full disk. It reports whether things
// changed, so that the same acks may find room now.
func (s *diskSpace) handleDiskFull() (again bool) {
	if again = !s.low.Swap(true); again {
		s.log.Error("disk full: new mail is refused until space is freed; deleting the reserve file so that acks still work", "dir", s.dir)
	}
	return s.releaseReserve() || again
}

// beforeOpen makes the room that opening needs.
func (s *diskSpace) beforeOpen() {
	if !s.hasFreeSpace() {
		s.releaseReserve()
	}
}

func (s *diskSpace) afterOpen() {
	_ = s.hasFreeSpace() // look, for restoreReserve
	s.restoreReserve()
}

func (s *diskSpace) releaseReserve() (gave bool) {
	err := os.Remove(s.reservePath)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("cannot delete the reserve file; its disk space stays in use", "err", err)
	}
	return err == nil
}

// restoreReserve writes the reserve file anew, unless room is scarce. It holds real blocks: a file with
// holes would give nothing back.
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
	f, err := owner.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	const chunk = 256 << 10
	for zeros := make([]byte, chunk); size > 0 && err == nil; size -= chunk {
		_, err = f.Write(zeros[:min(size, chunk)])
	}
	return errors.Join(err, f.Close())
}
