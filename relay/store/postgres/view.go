package postgres

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

const beginSnapshot = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY"

// viewer runs one View at a time.
type viewer struct {
	*session
	conn *tables.Conn
}

func newViewer(s *Store) *viewer {
	c := s.newSession()
	return &viewer{c, tables.NewRemoteConn(c)}
}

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
	defer v.conn.DropResults()
	if reads := store.Prefetch(ctx); reads != nil {
		if err := v.conn.Prefetch(func() { reads(r) }); err != nil {
			return err
		}
	} else if name := store.Recurring(ctx); name != "" {
		v.firstFetch = 2 // such a view usually wants only a cursor's first row
		defer func() {
			v.firstFetch = 0
			s.recurring.Store(name, v.conn.EndReplay())
		}()
		last, _ := s.recurring.LoadOrStore(name, tables.QueryLog{})
		if err := v.conn.Replay(last.(tables.QueryLog)); err != nil {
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

// viewUnlimited runs fn on a snapshot without a time limit. The server ends the snapshot if the
// process neither sends nor reads for idle, because an old one slows down every commit.
func (s *Store) viewUnlimited(ctx context.Context, idle time.Duration, fn func(*viewer) error) error {
	if err := s.checkAvailable(ctx); err != nil {
		return err
	}
	v := newViewer(s)
	v.base = ctx
	defer v.rollback()
	v.begin(beginSnapshot)
	v.enqueue(bulkSettings, nil, nil)
	v.enqueue(localSettings(idleLimit(idle), timeout("tcp_user_timeout", idle)), nil, nil)
	err := v.flushQueue()
	if err == nil {
		v.timeout = 24 * time.Hour
		err = fn(v)
		v.timeout = roundTripTimeout
	}
	if err == nil { // fails if the server has ended the snapshot
		_, err = v.Exec(tables.Statement{Query: "ROLLBACK"})
	}
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}
