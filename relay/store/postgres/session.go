package postgres

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// session runs one transaction at a time, on a connection that it borrows for that long. It
// queues statements, and sends them together when a result is needed. It is not safe for
// concurrent use.
type session struct {
	pool    *pool
	timeout time.Duration // of a round trip
	base    context.Context
	trips   *atomic.Int64 // counts the calls of flushQueue, unless it is nil

	borrowed   *conn             // nil between transactions
	rewritten  map[string]string // the results of rewriteQuery
	cursors    int               // how many were declared
	firstFetch int               // replaces the constant, unless it is 0

	queue   []request
	started bool // the current transaction has made a round trip
	sent    int  // how many round trips there were
}

var _ tables.Remote = (*session)(nil)

// request is a queued statement.
type request struct {
	sql     string
	values  [][]byte
	formats []int16
	// template identifies a statement whose text varies, and which is therefore not prepared.
	template   string
	commits    bool
	notifies   bool // it calls pg_notify
	readsState bool // its text is conn.stateQuery
	// done, if set, receives the result. Its error fails the round trip.
	done func(rows []tables.Row, affected int64) error
}

func (s *session) enqueue(query string, args []driver.Value, done func([]tables.Row, int64) error) *request {
	sql, ok := s.rewritten[query]
	if !ok {
		sql = rewriteQuery(query)
		s.rewritten[query] = sql
	}
	values, formats := encodeArgs(args)
	s.queue = append(s.queue, request{sql: sql, values: values, formats: formats, done: done})
	return &s.queue[len(s.queue)-1]
}

// Send implements [tables.Remote].
func (s *session) Send(st tables.Statement) { s.enqueue(st.Query, st.Args, nil) }

// Exec implements [tables.Remote].
func (s *session) Exec(st tables.Statement) (affected int64, err error) {
	s.enqueue(st.Query, st.Args, func(_ []tables.Row, n int64) error { affected = n; return nil })
	err = s.flushQueue()
	return affected, err
}

// Query implements [tables.Remote].
func (s *session) Query(list ...tables.Statement) ([][]tables.Row, error) {
	results := make([][]tables.Row, len(list))
	for i, st := range list {
		s.enqueue(st.Query, st.Args, func(rows []tables.Row, _ int64) error { results[i] = rows; return nil })
	}
	return results, s.flushQueue()
}

// A cursor's first fetch has firstFetch rows. Later ones double, until they exceed fetchBytes.
const (
	firstFetch = 32
	fetchBytes = 256 << 10
)

// Open implements [tables.Remote] with a cursor, which ends with the transaction.
func (s *session) Open(st tables.Statement) func() ([]tables.Row, error) {
	s.cursors++
	name := "c" + strconv.Itoa(s.cursors)
	declare := s.enqueue(st.Query, st.Args, nil)
	declare.sql, declare.template = "DECLARE "+name+" NO SCROLL CURSOR FOR "+declare.sql, "DECLARE"
	count := cmp.Or(s.firstFetch, firstFetch)
	return func() (rows []tables.Row, err error) {
		if count == 0 {
			return nil, nil
		}
		s.queue = append(s.queue, request{sql: fmt.Sprintf("FETCH %d FROM %s", count, name), template: "FETCH " + st.Query,
			done: func(fetched []tables.Row, _ int64) error { rows = fetched; return nil }})
		err = s.flushQueue()
		if len(rows) < count {
			count = 0
		} else if sizeOf(rows) < fetchBytes {
			count *= 2
		}
		return rows, err
	}
}

// sizeOf estimates the memory of rows.
func sizeOf(rows []tables.Row) (n int) {
	for _, r := range rows {
		for i := range r {
			n += 32 + len(r.Bytes(i)) + len(r.Text(i))
		}
	}
	return n
}

// begin queues the start of a transaction. Without a statement, the transaction is the
// next round trip.
func (s *session) begin(statement string) {
	s.queue, s.started = s.queue[:0], false
	if statement != "" {
		s.enqueue(statement, nil, nil)
	}
}

// commit sends the queue and a COMMIT.
func (s *session) commit() error {
	s.enqueue("COMMIT", nil, nil).commits = true
	return s.flushQueue()
}

// rollback ends the transaction, or else the connection.
func (s *session) rollback() {
	s.queue = s.queue[:0]
	if s.borrowed != nil {
		s.enqueue("ROLLBACK", nil, nil)
		_ = s.runQueue() // the pool closes a connection that is still in a transaction
		s.release()
	}
}

func (s *session) release() {
	if s.borrowed != nil {
		s.pool.release(s.borrowed)
		s.borrowed = nil
	}
}

var errNoResponse = unavailableError("it does not respond: check the server and the network")

// flushQueue is runQueue for statements whose result a caller waits for.
func (s *session) flushQueue() error {
	if s.trips != nil {
		s.trips.Add(1)
	}
	return s.runQueue()
}

// runQueue runs the queued statements in one round trip. If the first round trip of a
// transaction finds its connection closed or dead, as after a server restart, it takes another.
func (s *session) runQueue() (err error) {
	queue, first := s.queue, !s.started
	s.queue, s.started = nil, true
	s.sent++
	if s.borrowed == nil && !first {
		return unavailableError("the connection was lost")
	}
	for {
		if first {
			if err := s.borrow(); err != nil {
				return err
			}
		}
		c := s.borrowed
		err = s.roundTrip(queue, first)
		retry := first && c.broken && !c.fresh && s.base.Err() == nil && !errors.Is(err, errNoResponse) && !errors.Is(err, store.ErrUnknownOutcome)
		if errors.Is(err, errStandby) || errors.Is(err, errRewound) || errors.Is(err, errReadOnly) || errors.Is(err, errNoResponse) {
			s.pool.reset() // the URL may lead to another server, or one with other defaults, by now
			s.release()
		} else if c.broken || c.IsClosed() || c.reusable() {
			s.release()
		}
		if !retry {
			return err
		}
	}
}

func (s *session) borrow() (err error) {
	s.release()
	ctx, cancel := context.WithTimeout(s.base, s.timeout)
	defer cancel()
	s.borrowed, err = s.pool.acquire(ctx)
	return err
}

func (s *session) roundTrip(queue []request, first bool) error {
	c, proxy := s.borrowed, s.pool.endpoint
	watched, abandon := context.WithCancelCause(s.base)
	defer abandon(nil)
	defer s.pool.silence.watch(c, abandon)()
	ctx, cancel := context.WithTimeout(watched, s.timeout)
	defer cancel()
	if first && c.proxied {
		c.setPrepared(proxy.notifies.Load() && !proxy.changesSessions.Load())
		at := 0
		if len(queue) > 0 && hasPrefix(queue[0].sql, "BEGIN") {
			at = 1
		}
		queue = slices.Insert(slices.Clip(queue), at, request{sql: proxiedSettings})
		if c.key != 0 {
			values, formats := encodeArgs([]driver.Value{c.key})
			queue = slices.Insert(queue, at, request{sql: lockTransactionKey, values: values, formats: formats})
		}
	}
	atCommit, refused, err := c.runPipeline(ctx, queue)
	switch {
	case err == nil:
		return refused
	case s.base.Err() != nil:
		c.cancelStatement()
		err = s.base.Err()
	case watched.Err() != nil:
		s.pool.reset() // whatever silenced this connection has probably silenced the idle ones too
		c.broken, err = true, errDeadConn
	case ctx.Err() != nil && serverError(err) == nil:
		err = errNoResponse
	case hasCode(err, codeNoStatement, codeDuplicateStatement):
		proxy.changesSessions.Store(true)
		c.broken, err = true, unavailableError("a pooler changed the connection's session: try again")
	case hasCode(err, codeLockNotAvailable) && c.leaveTransaction(ctx):
		err = handleLockTimeout(ctx, c.Conn, s.pool.log)
	default:
		err = translateError(err)
	}
	if atCommit {
		return fmt.Errorf("%w: %v", store.ErrUnknownOutcome, err)
	}
	return err
}
