package sqlite

import (
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

const (
	vacuumPages = 16          // pages per step, which then costs about as much as a push
	vacuumRetry = time.Second // between attempts while the disk is low or a step is blocked

	// When the disk is nearly full, the writer returns free pages to the file system without
	// waiting for Maintain, but only if they add up to more than minVacuum bytes.
	minVacuum = 128 << 10
)

// Maintain checkpoints the WAL and returns free pages to the file system. It works
// in small steps, and other writes go on between them. Pages that it cannot return
// yet, because of a long reader for example, are left for the next call.
func (s *Store) Maintain(ctx context.Context) error {
	// Pages that are freed meanwhile must not keep the loop going for ever.
	for steps := 2 * s.space.reusable.Load() / s.space.pageSize / vacuumPages; steps >= 0; steps-- {
		var took time.Duration
		var more bool
		err := s.submitCall(ctx, &call{direct: func(*tables.Conn) (err error) {
			began := time.Now()
			more, err = s.writer.vacuumStep()
			took = time.Since(began)
			if err == nil {
				s.writer.reportUpkeep(nil)
			}
			return dbfile.TranslateError(err, s.path)
		}})
		if err != nil || !more {
			return err
		}
		if err := pauseAfterStep(ctx, took); err != nil {
			return err
		}
	}
	return nil
}

// pauseAfterStep leaves the disk to other callers for as long as the last step took.
func pauseAfterStep(ctx context.Context, took time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(min(took, maxStepPause)):
		return nil
	}
}

// vacuumDue reports whether free pages are a large part of the space that is left.
// On a larger disk they stay for new mail to reuse until Maintain runs.
func (w *writer) vacuumDue() bool {
	return w.space.reusable.Load() > max(w.space.lastFree.Load()/8, minVacuum)
}

// reclaimSpace is the writer's background work. It returns when to call it again, or 0
// if there is nothing to do. While the disk is low it keeps measuring, so that Size
// shows freed space without waiting for a write.
func (w *writer) reclaimSpace() (next time.Duration) {
	if w.conn == nil {
		return 0
	}
	began := time.Now()
	more, err := w.vacuumStep()
	w.reportUpkeep(err)
	w.checkpointWhenLow()
	switch {
	case more:
		return max(time.Since(began), time.Millisecond)
	case w.space.low.Load() || w.vacuumDue():
		return vacuumRetry
	}
	return 0
}

// vacuumStep removes up to vacuumPages free pages from the database and reports
// whether another step would remove more. Only a checkpoint shrinks the file: the last
// step makes one, and so does every step while space is short.
func (w *writer) vacuumStep() (more bool, err error) {
	defer func() {
		w.measureFiles()
		w.space.hasFreeSpace()
		if sqlitefile.IsFull(err) { // the disk alerts report this
			err = nil
		}
	}()
	w.measureFiles()
	before := w.space.reusable.Load()
	missing := w.checkpointShortfall()
	tight := !w.space.hasFreeSpace() || w.walOversized
	checkpointFirst := tight || before == 0
	if checkpointFirst && missing <= 0 {
		// Behind a long reader, a vacuum would only make the WAL longer.
		if done, err := w.resetWAL(); err != nil || !done {
			return false, err
		}
	}
	// A vacuum writes to the WAL, which uses up the space that acks need. It is worth that
	// only if it frees enough for a checkpoint. Moving pages in a damaged file can damage more.
	if before == 0 || before < missing || w.store.Damage() != nil {
		return false, nil
	}
	if err := vacuumFreePages(w.conn, vacuumPages); err != nil {
		w.rollback()
		return sqlitefile.IsFull(err) && w.conn != nil && w.space.handleDiskFull(), err
	}
	w.measureFiles()
	left := w.space.reusable.Load()
	more = 0 < left && left < before
	shrinkFile := tight || !more
	if shrinkFile && w.checkpointShortfall() <= 0 {
		_, err = w.resetWAL()
	}
	return more && err == nil, err
}

// vacuumFreePages removes up to n free pages from the database, or all of them if n is 0.
func vacuumFreePages(c *tables.Conn, n int) error {
	return c.Drain(fmt.Sprintf("PRAGMA incremental_vacuum(%d)", n))
}
