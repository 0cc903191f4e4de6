package postgres

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// conn is a connection of the pool.
type conn struct {
	*pgx.Conn
	// proxied means that something other than the server announced the process ID. It may
	// be a pooler, so each transaction applies its own settings.
	proxied    bool
	unprepared bool   // see setPrepared
	hasNotify  bool   // it may call pg_notify
	stateQuery string // selectState for this server
	statements map[string]*statement
	fresh      bool // it was opened just now
	broken     bool
	key        int64 // identifies its session on the server, unless it is 0; see assignKey
	traffic    *traffic

	generation int
	releasedAt time.Time
}

// statement is what a connection remembers about a query.
type statement struct {
	name      string // "" if it is parsed each time
	prepared  bool
	described bool
	columns   []uint32 // their types
}

func openConn(ctx context.Context, e *endpoint) (*conn, error) {
	config, counts := e.currentConfig(), new(traffic)
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return countedConn{c, counts}, nil
	}
	driver, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: driver, fresh: true, traffic: counts, statements: map[string]*statement{}}
	if err := c.setUp(ctx); err != nil {
		closeConn(c.PgConn())
		return nil, err
	}
	return c, nil
}

func (c *conn) setUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, roundTripTimeout)
	defer cancel()
	var pid uint32
	if err := c.QueryRow(ctx, "SELECT pg_backend_pid(), has_function_privilege(to_regproc('pg_notify'), 'EXECUTE') IS TRUE").Scan(&pid, &c.hasNotify); err != nil {
		return err
	}
	server, err := identifyServer(ctx, c.Conn)
	if err != nil {
		return err
	}
	c.proxied = pid != c.PgConn().PID()
	if err := c.assignKey(ctx); err != nil {
		return err
	}
	if c.proxied {
		c.stateQuery = selectState(server.expression)
		return nil
	}
	// The server behind a direct connection cannot change.
	c.stateQuery = selectState("current_setting('agentmbx.server')")
	_, err = c.Exec(ctx, "SELECT set_config('agentmbx.server', $1, false), EXISTS ("+connectionSettings+")", server.id)
	return err
}

// setPrepared sets whether the connection prepares its statements, which halves their cost.
func (c *conn) setPrepared(prepared bool) {
	if c.unprepared == prepared {
		c.unprepared = !prepared
		clear(c.statements)
	}
}

func (c *conn) reusable() bool {
	return !c.broken && !c.IsClosed() && !c.PgConn().IsBusy() && c.PgConn().TxStatus() == 'I'
}

// runPipeline sends statements and reads their results. err is the driver's, and refused is
// the first error of a done function. atCommit reports that a COMMIT may have run.
//
// It asks for a query's column types only once. The driver's own pipeline asks each time that
// an unprepared query runs, which would be most of an idle replica's traffic.
func (c *conn) runPipeline(ctx context.Context, queue []request) (atCommit bool, refused, err error) {
	commits := len(queue) > 0 && queue[len(queue)-1].commits
	sent, err := c.send(ctx, queue)
	var rows []tables.Row
	var failure error
	for ready := false; err == nil && !ready; {
		var message pgproto3.BackendMessage
		message, err = c.PgConn().ReceiveMessage(ctx)
		switch m := message.(type) {
		case *pgproto3.ReadyForQuery:
			ready = true
		case *pgproto3.ErrorResponse:
			failure = pgconn.ErrorResponseToPgError(m)
		}
		if len(queue) == 0 {
			continue
		}
		switch m := message.(type) {
		case *pgproto3.DataRow:
			if refused == nil { // a refused store may have other columns
				var row tables.Row
				row, err = decodeRow(sent[0].columns, m.Values)
				rows = append(rows, row)
			}
		case *pgproto3.CommandComplete:
			if done := queue[0].done; done != nil && refused == nil {
				refused = done(rows, pgconn.NewCommandTag(string(m.CommandTag)).RowsAffected())
			}
			queue, sent, rows = queue[1:], sent[1:], nil
		default:
			sent[0].learn(m)
		}
	}
	if err == nil && failure == nil && len(queue) > 0 {
		err = errors.New("a result is missing")
	}
	c.broken = err != nil
	err = cmp.Or(failure, err)
	if pg := serverError(err); pg != nil && pg.Routine != "" && len(queue) > 0 {
		// The server skips the rest after an error, so its error before the COMMIT is a known outcome.
		commits = queue[0].commits
		// The role may have lost its permission to call a function. Discard the connection, because
		// only a new one checks the permissions again and logs in with the latest credentials.
		callsFunction := queue[0].readsState || queue[0].notifies || queue[0].sql == lockTransactionKey
		if callsFunction && isWithheld(err) {
			c.broken = true
		}
	}
	return err != nil && commits, refused, err
}

// send writes the messages for queue, and returns the statement of each request.
func (c *conn) send(ctx context.Context, queue []request) ([]*statement, error) {
	if c.IsClosed() { // the driver may still be writing its last message, from the same buffer
		return nil, pgconn.ErrConnClosed
	}
	out, sent, parsing := c.PgConn().Frontend(), make([]*statement, len(queue)), map[*statement]bool{}
	for i, r := range queue {
		if r.readsState {
			r.sql = c.stateQuery
		}
		st := c.statementFor(r)
		parsed := st.prepared || parsing[st]
		if st.name == "" || !parsed {
			out.SendParse(&pgproto3.Parse{Name: st.name, Query: r.sql})
			parsing[st] = true
		}
		out.SendBind(&pgproto3.Bind{PreparedStatement: st.name, ParameterFormatCodes: r.formats, Parameters: r.values, ResultFormatCodes: binaryResults})
		if !st.described {
			out.SendDescribe(&pgproto3.Describe{ObjectType: 'P'})
		}
		out.SendExecute(&pgproto3.Execute{})
		sent[i] = st
	}
	out.SendSync(&pgproto3.Sync{})
	// Unlike out.Flush, this keeps reading during a long write, so that neither side blocks.
	p := c.PgConn().StartPipeline(ctx)
	flushErr := p.Flush()
	closeErr := p.Close()
	return sent, cmp.Or(flushErr, closeErr)
}

// leaveTransaction rolls back a failed transaction, and reports whether c can run queries again.
func (c *conn) leaveTransaction(ctx context.Context) bool {
	return c.reusable() || c.PgConn().Exec(ctx, "ROLLBACK").Close() == nil
}

func (c *conn) statementFor(r request) *statement {
	key := cmp.Or(r.template, r.sql)
	st := c.statements[key]
	if st == nil {
		st = new(statement)
		if !c.unprepared && r.template == "" {
			// Even on a session that others have used, this name cannot mean another query.
			st.name = fmt.Sprintf("m%.12x", sha256.Sum256([]byte(key)))
		}
		c.statements[key] = st
	}
	return st
}

// learn records what a message of the server reports about the statement.
func (st *statement) learn(message pgproto3.BackendMessage) {
	switch m := message.(type) {
	case *pgproto3.ParseComplete:
		st.prepared = true
	case *pgproto3.NoData:
		st.described = true
	case *pgproto3.RowDescription:
		st.described, st.columns = true, nil
		for _, f := range m.Fields {
			st.columns = append(st.columns, f.DataTypeOID)
		}
	}
}

// cancelStatement asks the server to stop a statement whose result will not be read.
func (c *conn) cancelStatement() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = c.PgConn().CancelRequest(ctx) // otherwise it runs to its end
}

func closeConn(pg *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = pg.Close(ctx) // the server rolls back what is open
}
