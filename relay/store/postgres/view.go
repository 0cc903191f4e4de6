package postgres

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

const beginSnapshot = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY"

// viewer is a reading connection.
type viewer struct {
	*session
	conn *tables.Conn
}

func newViewer(s *Store) *viewer { return viewerOf(s.newSession(readerSettings)) }

func viewerOf(c *session) *viewer { return &viewer{c, tables.NewRemoteConn(c)} }

// reader is the store.Reader of a View.
type reader struct {
	tables.Reader
	sharedReader
}

// View implements [store.Store]. Its first read also begins the transaction.
func (s *Store) View(ctx context.Context, fn func(store.Reader) error) error {
	if err := s.checkAvailable(ctx); err != nil {
		return err
	}
	select {
	case <-s.readers.Ready():
	case <-s.closing.Done():
		return store.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
	v := s.readers.Take()
	defer func() {
		go func() { // the caller need not wait for the end of a read
			v.rollback()
			s.readers.Put(v)
		}()
	}()
	r := s.beginView(v)
	if reads := store.Prefetch(ctx); reads != nil {
		defer v.conn.DropPreloaded()
		if err := v.conn.Preload(func() { reads(r) }); err != nil {
			return err
		}
	}
	return fn(r)
}

func (s *Store) beginView(v *viewer) reader {
	st := new(writerRow)
	v.conn.Failed = nil
	v.begin(beginSnapshot)
	s.readState(v.session, st, func() error { return s.refuseRewound(*st) })
	return reader{tables.Reader{Conn: v.conn}, sharedReader{v.conn, st}}
}

// viewUnlimited runs fn on a snapshot with its own connection and no time limit.
func (s *Store) viewUnlimited(ctx context.Context, fn func(tables.Reader) error) error {
	if err := s.checkAvailable(ctx); err != nil {
		return err
	}
	v := viewerOf(s.newSession(bulkSettings))
	v.base, v.timeout = ctx, 24*time.Hour
	defer v.close()
	defer v.rollback()
	err := fn(s.beginView(v).Reader)
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}
