package sqlite

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// viewer is a read-only connection with its own goroutine. SQLite needs a deep stack, and a
// goroutine keeps a stack that has grown. If views ran on their callers' goroutines, each
// host waiting in a long poll would hold 32 KiB of stack.
type viewer struct {
	c    *tables.Conn
	jobs chan func()
}

func newViewer(c *tables.Conn) *viewer {
	v := &viewer{c, make(chan func())}
	go func() {
		for job := range v.jobs {
			job()
		}
	}()
	return v
}

func (v *viewer) close() error {
	close(v.jobs)
	return v.c.Close()
}

// runJob runs fn on the viewer's goroutine and waits for it. A panic is raised again in the
// caller.
func (v *viewer) runJob(fn func() error) (err error) {
	done := make(chan any)
	v.jobs <- func() {
		defer func() { done <- recover() }()
		err = fn()
	}
	if p := <-done; p != nil {
		panic(p)
	}
	return err
}

// View runs fn over a snapshot on one of the read-only connections.
func (s *Store) View(ctx context.Context, fn func(store.Reader) error) error {
	select {
	case <-s.readers.Ready():
		v := s.readers.Take()
		defer s.readers.Put(v)
		return v.runJob(func() error { return s.withSnapshot(v.c, fn) })
	case <-s.closing:
		return store.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *Store) withSnapshot(c *tables.Conn, fn func(store.Reader) error) (err error) {
	c.Failed = nil
	if err := c.Run("BEGIN"); err != nil {
		return dbfile.TranslateError(err, s.path)
	}
	defer func() {
		c.Failed = nil
		if e := c.Run("COMMIT"); e != nil && err == nil {
			err = dbfile.TranslateError(e, s.path)
		}
	}()
	if err := fn(tables.Reader{Conn: c}); err != nil {
		if c.Failed != nil {
			return dbfile.TranslateError(err, s.path)
		}
		return err
	}
	return nil
}

// RevocationRecord returns the store's revocation record, read from one snapshot.
func (s *Store) RevocationRecord(ctx context.Context) (rec revocation.Record, err error) {
	err = s.View(ctx, func(r store.Reader) (err error) {
		rec, err = revocation.Read(r.(tables.Reader))
		return err
	})
	return rec, err
}
