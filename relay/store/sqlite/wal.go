package sqlite

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// readerWait is how long a checkpoint makes writes wait for readers to finish.
const readerWait = 100 * time.Millisecond

// measure updates the counts of free pages and of pages that are only in an
// oversized WAL. After an error the previous counts remain.
func (s *Store) measure() {
	if s.w == nil {
		return
	}
	if pages, ok := s.header("freelist_count"); ok {
		s.space.reusable.Store(pages * s.space.pageSize)
	}
	pending := int64(0)
	if s.oversized = fileSize(s.path+"-wal") > s.space.walLimit.Load(); s.oversized {
		pending = s.checkpointGrowth()
	}
	s.space.pending.Store(pending)
}

// header reads a number from the database header, outside a transaction.
func (s *Store) header(pragma string) (n int64, ok bool) {
	fault := s.w.Fault
	s.w.Failed, s.w.Fault = nil, nil
	n, err := dbfile.ReadPragma(reader{Conn: s.w}, pragma)
	s.w.Failed, s.w.Fault = nil, fault
	return n, err == nil
}

// fileSize is 0 for a missing file. It opens nothing, so SQLite's locks are kept.
func fileSize(path string) int64 {
	st, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return st.Size()
}

// checkpointGrowth is how many bytes a checkpoint would add to the database file.
func (s *Store) checkpointGrowth() int64 {
	pages, _ := s.header("page_count")
	return max(pages*s.space.pageSize-fileSize(s.path), 0)
}

// checkpointShortfall is positive if the disk lacks that many bytes for a checkpoint.
func (s *Store) checkpointShortfall() int64 {
	free, _, err := s.space.measure(s.dir)
	if err != nil {
		return 0
	}
	return s.checkpointGrowth() - free
}

// boundWAL resets a WAL that has outgrown its limit. SQLite's automatic checkpoint
// never waits for readers, so readers that overlap can keep it from ever finishing.
func (s *Store) boundWAL() {
	if s.w != nil && s.oversized && s.checkpointShortfall() <= 0 {
		_, _ = s.resetWAL() // tried again after the next commit
		s.measure()
	}
}

// resetWAL checkpoints the whole WAL, so that the next write starts at its beginning,
// and truncates it if it is oversized. It reports whether every page was copied. It
// waits for short readers, but only once for a long one such as a backup.
func (s *Store) resetWAL() (copied bool, err error) {
	c, err := s.checkpoint("PASSIVE")
	sameReader := c.done+1 == s.blockedAt
	if err != nil || sameReader && !c.complete() {
		return false, err
	}
	mode, wait := "RESTART", readerWait
	if s.oversized {
		mode = "TRUNCATE"
	}
	if sameReader {
		wait = 0
	}
	if err := s.busyTimeout(wait); err != nil {
		return false, err
	}
	c, err = s.checkpoint(mode)
	s.blockedAt = 0
	if c.busy {
		s.blockedAt = c.done + 1
	}
	return err == nil && c.complete(), errors.Join(err, s.busyTimeout(5*time.Second))
}

func (s *Store) busyTimeout(d time.Duration) error {
	s.w.Failed = nil
	return s.w.Drain(fmt.Sprintf("PRAGMA busy_timeout = %d", d.Milliseconds()))
}

// checkpointResult is the row that PRAGMA wal_checkpoint returns.
type checkpointResult struct {
	busy         bool
	frames, done int64
}

func (c checkpointResult) complete() bool { return c.frames >= 0 && c.frames == c.done }

func (s *Store) checkpoint(mode string) (checkpointResult, error) {
	s.checkpointer.running.Lock()
	defer s.checkpointer.running.Unlock()
	return checkpoint(s.w, mode)
}

func checkpoint(c *conn, mode string) (result checkpointResult, err error) {
	result.frames = -1
	err = c.Query(func(r row) error {
		result = checkpointResult{r.Int(0) != 0, r.Int(1), r.Int(2)}
		return nil
	}, "PRAGMA wal_checkpoint("+mode+")")
	c.Failed = nil
	return result, err
}
