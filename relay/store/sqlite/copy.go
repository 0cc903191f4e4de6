package sqlite

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"time"

	driverpkg "modernc.org/sqlite"

	"github.com/agentmbx/agentmbx/relay/internal/sqliteos"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/pagefile"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// A copy proceeds in steps of copyStepPages pages (2 MiB). After each step it syncs the
// file: flushing a gigabyte at the end would block every commit until it finished. Once anything
// has written to the store, it also pauses for as long as the step took, to share the disk.
const (
	copyStepPages = 256
	maxStepPause  = 100 * time.Millisecond // between two steps
)

// CopyOptions configure Copy. The zero value of each field is usable.
type CopyOptions struct {
	// Redact omits all queued and held items, all alert deliveries, and evidence that is not
	// classed as metadata. Alerts are always omitted.
	Redact bool
	// Config is a file to store in the copy, unless it is redacted; see TakeConfig.
	Config   []byte
	Progress func(done, total int64)
}

// Copy writes a snapshot of the store to a new file at path, and syncs it. It does not
// block writers. The copy is a single file in rollback journal mode. An error removes the
// file, and a crash leaves a partial file that OpenFile rejects.
//
// The copy omits unrouted alerts and pending or delivered alert deliveries, because a
// restore would send them twice. Its unused bytes are zero, so it has no trace of those rows,
// nor of mail or anything else that was deleted from the store.
//
// The copy has no free pages. A store with many is vacuumed first, so that they take no
// space while the copy is written either.
func (s *Store) Copy(ctx context.Context, path string, o CopyOptions) error {
	if o.Redact { // build a new file, so that the omitted mail is never written
		return s.readAll(ctx, func(c *tables.Conn) error {
			return buildCopy(ctx, path, tableSource(c).WithProgress(0, o.Progress), len(dbfile.Migrations), o)
		})
	}
	return writeWithChecksum(ctx, path, func(f *os.File) error {
		if s.space.reusable.Load() > copyStepPages*dbfile.PageSize {
			if err := s.Maintain(ctx); err != nil && ctx.Err() == nil { // a failed vacuum only makes the copy need more space
				s.log.Warn("cannot vacuum the store before copying it", "err", err)
			}
		}
		return dbfile.TranslateError(s.copyStore(ctx, path, f, o), path)
	})
}

// writeWithChecksum creates the file at path and has write fill it. It then finishes and syncs
// the file. After an error it removes the file.
func writeWithChecksum(ctx context.Context, path string, write func(*os.File) error) (err error) {
	f, err := safefile.OpenOwned(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() {
		if f != nil {
			err = errors.Join(err, f.Close())
		}
		if err != nil {
			err = fmt.Errorf("copy the store to %s: %w", path, errors.Join(err, os.Remove(path)))
		}
	}()
	if err := write(f); err != nil {
		return err
	}
	if err := finishCopy(ctx, f); err != nil {
		return err
	}
	err = errors.Join(f.Sync(), f.Close())
	f = nil
	return err
}

// finishCopy clears the unused bytes of a copy, and then adds its checksum and marks it as a store.
func finishCopy(ctx context.Context, f *os.File) error {
	cleared, err := pagefile.ClearUnused(ctx, f)
	if err != nil {
		return err
	}
	id := binary.BigEndian.AppendUint32(nil, dbfile.ApplicationID)
	var checksum Checksum
	written := 0
	if err := cleared.EachPage(func(page []byte, offset int64, changed bool) error {
		if changed {
			if _, err := f.WriteAt(page, offset); err != nil {
				return err
			}
			written++
		}
		if offset == 0 {
			copy(page[applicationIDOffset:], id)
		}
		_, _ = checksum.Write(page)
		if written < copyStepPages {
			return nil
		}
		written = 0
		return f.Sync()
	}); err != nil {
		return err
	}
	if _, err := f.WriteAt(checksum.encode(), checksumOffset); err != nil {
		return err
	}
	_, err = f.WriteAt(id, applicationIDOffset)
	return err
}

// copyStore copies the database on a separate connection, inside one read transaction.
// Without the transaction, every commit would restart the copy. The rows that redactCopy
// reinserts come from the same snapshot.
func (s *Store) copyStore(ctx context.Context, path string, f *os.File, o CopyOptions) (err error) {
	c, err := dbfile.Open(s.path, "ro", dbfile.ReaderPragmas())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	c.OnError = s.recordDamage
	if err := c.Run("BEGIN"); err != nil {
		return err
	}
	if _, err := (tables.Reader{Conn: c}).Info(); err != nil { // the first read takes the snapshot
		return err
	}
	if err := s.copyPages(ctx, c, path, f, o.Progress); err != nil {
		return err
	}
	// Clear the application ID, so that the copy is not accepted as a store until it has
	// been redacted. Also turn off WAL mode at bytes 18 and 19, or even a reader would
	// create a WAL beside the copy.
	if _, err := f.WriteAt(make([]byte, 4), applicationIDOffset); err != nil {
		return err
	}
	if _, err := f.WriteAt([]byte{1, 1}, 18); err != nil {
		return err
	}
	return c.During(ctx, func() error { return redactCopy(c, path, o) })
}

// copyPages copies every page of c's snapshot. The copy is complete only when Step reports
// that nothing remains, because Finish also succeeds on a partial copy.
func (s *Store) copyPages(ctx context.Context, c *tables.Conn, path string, f *os.File, progress func(done, total int64)) (err error) {
	to, err := dbfile.URI(path, "rw", []string{"journal_mode(off)", "synchronous(off)"}) // f.Sync makes it durable
	if err == nil {
		to, err = sqliteos.Configure(to)
	}
	if err != nil {
		return err
	}
	b, err := c.Driver().(interface {
		NewBackup(string) (*driverpkg.Backup, error)
	}).NewBackup(to)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Finish()) }()
	submitted := s.submitted.Load()
	for {
		began := time.Now()
		more, err := b.Step(copyStepPages)
		if err != nil {
			return err
		}
		if progress != nil {
			total := int64(b.PageCount()) * s.space.pageSize
			progress(total-int64(b.Remaining())*s.space.pageSize, total)
		}
		if !more { // don't pause: the file now looks like a store but is not redacted yet
			return nil
		}
		if err := f.Sync(); err != nil {
			return err
		}
		pause := time.Since(began)
		if s.submitted.Load() == submitted {
			pause = 0
		}
		if err := cmp.Or(ctx.Err(), pauseAfterStep(ctx, pause)); err != nil {
			return err
		}
	}
}
