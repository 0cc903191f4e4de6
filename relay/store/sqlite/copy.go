package sqlite

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"time"

	driverpkg "modernc.org/sqlite"

	"github.com/agentmbx/agentmbx/relay/store/owner"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// A copy goes in steps of copyStepPages pages, 2 MiB. Each is made durable before the
// next, and then the disk belongs to others for as long as the step took: whoever
// leaves a gigabyte to be flushed at the end keeps every commit waiting for it.
const (
	copyStepPages = 256
	maxStepPause  = 100 * time.Millisecond // between two steps
)

// CopyOptions say what is copied. The zero value of each field is usable.
type CopyOptions struct {
	// Redact leaves out every alert and every delivery, and not only what nobody
	// needs back.
	Redact bool
	// Config is a file to store in the copy; see TakeConfig.
	Config   []byte
	Progress func(done, total int64)
}

// Copy writes the store as it is at one moment to path, a file that must not
// exist yet, and makes it durable there. Writers are not kept waiting. What it
// leaves is one file in rollback form, which needs no log beside it. After an
// error the file is gone again; a crash leaves a part of it, which OpenFile
// refuses.
//
// Alerts that are on no way yet and deliveries that are pending or delivered are
// left out: to send them after a restore would be to send them twice. Nothing of
// them stands anywhere in the file.
//
// The copy has no free pages. A store with many is vacuumed first, so that they
// take no space while the copy is written either.
func (s *Store) Copy(ctx context.Context, path string, o CopyOptions) error {
	return writeWithChecksum(ctx, path, func(f *os.File) error {
		if s.space.reusable.Load() > copyStepPages*dbfile.PageSize {
			if err := s.Maintain(ctx); err != nil && ctx.Err() == nil { // the copy only needs more space then
				s.log.Warn("cannot vacuum the store before copying it", "err", err)
			}
		}
		return dbfile.TranslateError(s.copyStore(ctx, path, f, o), path)
	})
}

// writeWithChecksum creates the file at path and has write fill it. It then marks the file as a
// store, adds the checksum and syncs it. After an error it removes the file.
func writeWithChecksum(ctx context.Context, path string, write func(*os.File) error) (err error) {
	f, err := owner.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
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
	if _, err := f.WriteAt(binary.BigEndian.AppendUint32(nil, dbfile.ApplicationID), applicationIDOffset); err != nil {
		return err
	}
	if err := writeChecksum(ctx, f); err != nil {
		return err
	}
	err = errors.Join(f.Sync(), f.Close())
	f = nil
	return err
}

// copyStore copies from a connection of its own, inside one read transaction:
// without it every commit in between would begin the copy anew. What redactCopy puts
// back comes from the same moment.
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
	if _, err := (reader{Conn: c}).Info(); err != nil { // the first read takes the snapshot
		return err
	}
	if err := s.copyPages(ctx, c, path, f, o.Progress); err != nil {
		return err
	}
	// The copy says of itself whose database it is: it is nobody's before all that is
	// left out of it has gone. And it says, at bytes 18 and 19, that it has a
	// write-ahead log: whoever only reads it would make one beside it.
	if _, err := f.WriteAt(make([]byte, 4), applicationIDOffset); err != nil {
		return err
	}
	if _, err := f.WriteAt([]byte{1, 1}, 18); err != nil {
		return err
	}
	return c.During(ctx, func() error { return redactCopy(c, path, o) })
}

// copyPages copies every page of what c sees. Only the last step's word that
// nothing remains makes it a copy; Finish is content with less.
func (s *Store) copyPages(ctx context.Context, c *conn, path string, f *os.File, progress func(done, total int64)) (err error) {
	to, err := dbfile.URI(path, "rw", []string{"journal_mode(off)", "synchronous(off)"}) // f.Sync makes it durable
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
		if !more { // it looks like a store now, and is none yet: no time to lose
			return nil
		}
		if err := f.Sync(); err != nil {
			return err
		}
		if err := pauseAfterStep(ctx, time.Since(began)); err != nil {
			return err
		}
	}
}
