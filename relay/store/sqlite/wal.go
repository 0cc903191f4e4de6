package sqlite

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// readerWait is how long a checkpoint makes writes wait for readers to finish.
const readerWait = 100 * time.Millisecond

// measureFiles updates the counts of free pages and of pages that are only in an
// oversized WAL. After an error the previous counts remain.
func (w *writer) measureFiles() {
	if w.conn == nil {
		return
	}
	if pages, ok := w.readHeaderValue("freelist_count"); ok {
		w.space.reusable.Store(pages * w.space.pageSize)
	}
	pending := int64(0)
	w.walOversized = w.walSize() > w.space.walLimit.Load()
	if w.walOversized {
		pending = w.checkpointGrowth()
	}
	w.space.pending.Store(pending)
}

// readHeaderValue reads a number from the database header, outside a transaction.
func (w *writer) readHeaderValue(pragma string) (n int64, ok bool) {
	fault := w.conn.Fault
	w.conn.Failed, w.conn.Fault = nil, nil
	n, err := dbfile.ReadPragma(tables.Reader{Conn: w.conn}, pragma)
	w.conn.Failed, w.conn.Fault = nil, fault
	return n, err == nil
}

// walSize returns the length of the WAL without reading its timestamps. After a stat, recent
// Linux kernels give the next write a new timestamp, and its sync may then write the inode too.
// SQLite holds no locks on the WAL, so closing it releases none.
func (w *writer) walSize() int64 {
	path := w.path + "-wal"
	if fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0); err == nil {
		defer syscall.Close(fd)
		if size, err := syscall.Seek(fd, 0, io.SeekEnd); err == nil {
			return size
		}
	}
	return dbfile.Size(path) // this needs no free file descriptor
}

// checkpointGrowth is how many bytes a checkpoint would add to the database file.
func (w *writer) checkpointGrowth() int64 {
	pages, _ := w.readHeaderValue("page_count")
	return max(pages*w.space.pageSize-dbfile.Size(w.path), 0)
}

// checkpointShortfall is positive if the disk lacks that many bytes for a checkpoint.
func (w *writer) checkpointShortfall() int64 {
	free, _, err := w.space.measure(w.store.dir)
	if err != nil {
		return 0
	}
	return w.checkpointGrowth() - free
}

// boundWAL resets a WAL that has outgrown its limit. SQLite's automatic checkpoint
// never waits for readers, so readers that overlap can keep it from ever finishing.
func (w *writer) boundWAL() {
	if w.conn != nil && w.walOversized && w.checkpointShortfall() <= 0 {
		_, err := w.resetWAL() // tried again after the next commit
		w.reportUpkeep(err)
		w.measureFiles()
	}
}

// resetWAL checkpoints the whole WAL, so that the next write starts at its beginning,
// and truncates it if it is oversized. It reports whether every page was copied. It
// waits for short readers, but only once for a long one such as a backup.
func (w *writer) resetWAL() (copied bool, err error) {
	c, err := w.runCheckpoint("PASSIVE")
	if err != nil {
		return false, err
	}
	sameReader := c.done+1 == w.blockedAt
	if sameReader && !c.isComplete() {
		return false, nil
	}
	mode, wait := "RESTART", readerWait
	if w.walOversized {
		mode = "TRUNCATE"
	}
	if sameReader {
		wait = 0
	}
	if err := w.setBusyTimeout(wait); err != nil {
		return false, err
	}
	c, err = w.runCheckpoint(mode)
	w.blockedAt = 0
	if c.busy {
		w.blockedAt = c.done + 1
	}
	return err == nil && c.isComplete(), errors.Join(err, w.setBusyTimeout(5*time.Second))
}

func (w *writer) setBusyTimeout(d time.Duration) error {
	w.conn.Failed = nil
	return w.conn.Drain(fmt.Sprintf("PRAGMA busy_timeout = %d", d.Milliseconds()))
}

// checkpointResult is the row that PRAGMA wal_checkpoint returns.
type checkpointResult struct {
	busy         bool
	frames, done int64
}

func (c checkpointResult) isComplete() bool { return c.frames >= 0 && c.frames == c.done }

func (w *writer) runCheckpoint(mode string) (checkpointResult, error) {
	w.checkpointer.running.Lock()
	defer w.checkpointer.running.Unlock()
	return checkpoint(w.conn, mode)
}

// reportUpkeep reports the outcome of a checkpoint or vacuum step that has no caller to return it to.
func (w *writer) reportUpkeep(err error) {
	fault.Task(w.store.log, "checkpoint or vacuum the store", dbfile.TranslateError(err, w.path))
}

func checkpoint(c *tables.Conn, mode string) (result checkpointResult, err error) {
	result.frames = -1
	err = c.Query(func(r tables.Row) error {
		result = checkpointResult{r.Int(0) != 0, r.Int(1), r.Int(2)}
		return nil
	}, "PRAGMA wal_checkpoint("+mode+")")
	c.Failed = nil
	return result, err
}

// checkpointWhenLow checkpoints the WAL when disk space becomes low, so that later writes,
// especially acks, can reuse the WAL's space. If there is too little space to finish, it
// turns automatic checkpoints off instead, because a partial checkpoint would use up the
// space that acks need.
func (w *writer) checkpointWhenLow() {
	if w.conn == nil {
		return
	}
	wasLow := w.checkpointedWhileLow || w.autoCheckpointOff
	if !w.space.low.Load() && !wasLow {
		return
	}
	if !w.space.low.Load() { // space is available again
		w.checkpointedWhileLow = false
		w.space.restoreReserve()
	} else if !w.checkpointedWhileLow && w.checkpointShortfall() <= 0 {
		c, err := w.runCheckpoint("PASSIVE") // tried again after the next group
		w.reportUpkeep(err)
		w.checkpointedWhileLow = c.isComplete()
	}
	if turnOff := w.space.low.Load() && !w.checkpointedWhileLow; turnOff != w.autoCheckpointOff {
		pages := w.space.walPages()
		if turnOff {
			pages = 0
		}
		_ = w.conn.Drain(fmt.Sprintf("PRAGMA wal_autocheckpoint = %d", pages)) // no I/O: it cannot fail
		w.autoCheckpointOff = turnOff
	}
	w.conn.Failed = nil
}

const (
	largeCommit = 256 << 10 // bytes of mail
	ampleSpace  = 256 << 20 // with less, only the writer decides when the database grows
)

// checkpointer copies the WAL into the database after a large commit, while the writer
// runs the next group. The writer's automatic checkpoint then has little left to copy.
type checkpointer struct {
	running sync.Mutex // held during a checkpoint, also by the writer
	conn    *tables.Conn
}

// startCheckpoint begins a checkpoint unless one is running.
func (k *checkpointer) startCheckpoint(report func(error)) {
	if k.conn == nil || !k.running.TryLock() {
		return
	}
	go func() {
		defer k.running.Unlock()
		// A failed sync stops the store through its guard. After any other error the frames
		// do not count as copied, so the writer's next checkpoint copies them.
		_, err := checkpoint(k.conn, "PASSIVE")
		report(err)
	}()
}

func (k *checkpointer) close() error {
	k.running.Lock()
	defer k.running.Unlock()
	c := k.conn
	k.conn = nil
	if c == nil {
		return nil
	}
	return c.Close()
}

// walLimit is the size in bytes that a longer WAL is truncated to.
func walLimit(walPages int64) int64 { return 2 * walPages * dbfile.PageSize }
