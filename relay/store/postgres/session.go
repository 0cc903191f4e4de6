package postgres

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// session is a connection that is opened on demand. It queues statements, and sends them
// together when a result is needed. It is not safe for concurrent use.
type session struct {
	config   *pgconn.Config
	settings string        // a statement that applies them; $1 is true to limit them to the transaction
	timeout  time.Duration // of a round trip
	base     context.Context

	pg        *pgconn.PgConn // nil while closed
	pooled    bool           // the server's session may change between transactions
	server    []byte         // writerRow.server once it is known, unless pooled: it is fixed for a connection
	prepared  map[string]string
	rewritten map[string]string // the results of rewriteQuery
	nameCount int               // of statements and cursors

	queue   []request
	started bool // the current transaction has made a round trip
}

var _ tables.Remote = (*session)(nil)

// request is a queued statement.
type request struct {
	sql         string
	values      [][]byte
	formats     []int16
	once        bool // do not prepare it
	commits     bool
	takesServer bool // its only argument is session.server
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
	name := s.newName()
	declare := s.enqueue(st.Query, st.Args, nil)
	declare.sql, declare.once = "DECLARE "+name+" NO SCROLL CURSOR FOR "+declare.sql, true
	count := firstFetch
	return func() (rows []tables.Row, err error) {
		if count == 0 {
			return nil, nil
		}
		s.queue = append(s.queue, request{sql: fmt.Sprintf("FETCH %d FROM %s", count, name), once: true,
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

func (s *session) newName() string {
	s.nameCount++
	return "s" + strconv.Itoa(s.nameCount)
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
	if s.pg == nil || s.pg.TxStatus() == 'I' {
		return
	}
	s.enqueue("ROLLBACK", nil, nil)
	if s.flushQueue() != nil {
		s.close()
	}
}

// flushQueue runs the queued statements in one round trip. If the first round trip of a
// transaction finds its connection closed, as after a server restart, it reconnects.
func (s *session) flushQueue() error {
	queue, first := s.queue, !s.started
	s.queue, s.started = nil, true
	reused := s.pg != nil
	if !reused && !first {
		return unavailableError("the connection was lost")
	}
	err := s.roundTrip(queue, first)
	if reused && first && s.pg == nil && !errors.Is(err, errNoResponse) && !errors.Is(err, store.ErrUnknownOutcome) {
		err = s.roundTrip(queue, first)
	}
	return err
}

var errNoResponse = unavailableError("it does not respond: check the server and the network")

func (s *session) roundTrip(queue []request, first bool) error {
	ctx, cancel := context.WithTimeout(s.base, s.timeout)
	defer cancel()
	var err error
	var atCommit bool
	var refused error
	if s.pg == nil {
		err = s.connect(ctx)
	}
	if err == nil {
		if first && s.pooled {
			queue = append([]request{{sql: s.settings, values: [][]byte{[]byte("true")}}}, queue...)
			if len(queue) > 1 && hasPrefix(queue[1].sql, "BEGIN") {
				queue[0], queue[1] = queue[1], queue[0]
			}
		}
		atCommit, refused, err = s.runPipeline(ctx, queue)
	}
	if err == nil {
		if errors.Is(refused, errStandby) || errors.Is(refused, errRewound) {
			s.close() // the URL may lead to another server by now
		}
		return refused
	}
	timedOut := ctx.Err() != nil && serverError(err) == nil
	err = translateError(err)
	if timedOut {
		err = errNoResponse
	}
	if s.pg != nil && s.pg.IsClosed() {
		s.close()
	}
	if atCommit {
		return fmt.Errorf("%w: %v", store.ErrUnknownOutcome, err)
	}
	return err
}

// runPipeline sends statements and reads their results. err is the driver's, and refused is
// the first error of a done function. atCommit reports that a COMMIT may have run.
func (s *session) runPipeline(ctx context.Context, queue []request) (atCommit bool, refused, err error) {
	p := s.pg.StartPipeline(ctx)
	preparing := map[string]string{}
	for _, r := range queue {
		if r.takesServer {
			r.values[0] = s.server
		}
		name := s.prepared[r.sql]
		if name == "" {
			name = preparing[r.sql]
		}
		if r.once || s.pooled {
			p.SendQueryParams(r.sql, r.values, nil, r.formats, binaryResults)
			continue
		}
		if name == "" {
			name = s.newName()
			preparing[r.sql] = name
			p.SendPrepare(name, r.sql, nil)
		}
		p.SendQueryPrepared(name, r.values, r.formats, binaryResults)
	}
	err = p.Sync()
	for i := 0; err == nil && i < len(queue); {
		r := &queue[i]
		var result any
		switch result, err = p.GetResults(); result := result.(type) {
		case *pgconn.StatementDescription:
			if err == nil {
				s.prepared[r.sql] = preparing[r.sql]
			}
		case *pgconn.ResultReader:
			var rows []tables.Row
			var affected int64
			if err == nil {
				rows, affected, err = readRows(result)
			}
			if err == nil && r.done != nil && refused == nil {
				refused = r.done(rows, affected)
			}
			if err == nil {
				i++
			}
		default:
			if err == nil {
				err = errors.New("a result is missing")
			}
		}
		// The server skips the rest after an error, so its error before the COMMIT is a known outcome.
		if pg := serverError(err); pg != nil && pg.Routine != "" && !r.commits {
			_ = p.Close()
			return false, refused, err
		}
	}
	err = cmp.Or(err, p.Close())
	return err != nil && queue[len(queue)-1].commits, refused, err
}

func readRows(r *pgconn.ResultReader) (rows []tables.Row, affected int64, err error) {
	for r.NextRow() {
		fields := r.FieldDescriptions()
		row := make(tables.Row, len(fields))
		for i, b := range r.Values() {
			row[i] = decodeValue(fields[i].DataTypeOID, b)
		}
		rows = append(rows, row)
	}
	tag, err := r.Close()
	return rows, tag.RowsAffected(), err
}

func (s *session) connect(ctx context.Context) error {
	pg, err := pgconn.ConnectConfig(ctx, s.config)
	if err != nil {
		return err
	}
	if s.pooled, err = isPooled(ctx, pg); err == nil && !s.pooled {
		_, err = pg.ExecParams(ctx, s.settings, [][]byte{[]byte("false")}, nil, nil, nil).Close()
	}
	s.pg, s.server, s.prepared = pg, nil, map[string]string{}
	if err != nil {
		s.close()
	}
	return err
}

// isPooled reports whether a pooler is between pg and the server. A pooler announces a
// process ID of its own.
func isPooled(ctx context.Context, pg *pgconn.PgConn) (bool, error) {
	r := pg.ExecParams(ctx, "SELECT pg_backend_pid()", nil, nil, nil, nil).Read()
	if r.Err != nil {
		return false, r.Err
	}
	return string(r.Rows[0][0]) != strconv.FormatUint(uint64(pg.PID()), 10), nil
}

func (s *session) close() {
	if s.pg != nil {
		closeConn(s.pg)
		s.pg = nil
	}
}

func closeConn(pg *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = pg.Close(ctx) // the server rolls back what is open
}
