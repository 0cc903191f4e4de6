package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/agentmbx/agentmbx/relay/internal/pgdriver"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

var (
	// ErrRejected means that the server's or the URL's settings must change before the
	// store can be used. On an open store, such an error is also store.ErrUnavailable.
	ErrRejected = errors.New("the database cannot be used")
	// ErrLive means that an operation requires all replicas to be stopped.
	ErrLive = errors.New("a replica is running on the database")
)

// SQLSTATE codes.
const (
	codeReadOnly           = "25006"
	codeNoPrivilege        = "42501"
	codeNoSchema           = "3F000"
	codeNoTable            = "42P01"
	codeNoStatement        = "26000"
	codeDuplicateStatement = "42P05"
	codeDuplicateSchema    = "42P06"
	codeDuplicateKey       = "23505"
	codeDiskFull           = "53100"
	codeLockNotAvailable   = "55P03"
	codeNoFunction         = "42883"
	codeWrongObjectState   = "55000"
	codeIdleTimeout        = "25P03" // idle_in_transaction_session_timeout
	codeTransactionTimeout = "25P04"
)

// SQLSTATE classes, which are the first two characters of a code.
const (
	classConnection       = "08"
	classUnsupported      = "0A"
	classBadData          = "22"
	classTransactionState = "25"
	classAuthorisation    = "28"
	classNoDatabase       = "3D"
	classRollback         = "40"
	classSyntaxOrAccess   = "42"
	classResources        = "53"
	classObjectState      = "55"
	classIntervention     = "57" // such as a shutdown or a cancelled statement
	classSystem           = "58"
	classSnapshot         = "72"
	classPLpgSQL          = "P0"
)

var (
	errReadOnly = tables.Tag(unavailableError("it is read-only: connect to the primary server, and check default_transaction_read_only and the free disk space"), store.ErrReadOnly)
	errStandby  = unavailableError("the server is a read-only standby: promote it, or connect to the primary server")
	errRewound  = unavailableError("it may have lost commits, and the epoch is being changed")
	errLocked   = unavailableError("another session has held a lock for too long, as a restore, a migration or VACUUM FULL does: find it in pg_stat_activity")
	errGone     = tables.Tag(unavailableError("the schema "+schema+" was dropped or moved: put it back, or "+
		display.Advice("stop all replicas and restore a backup", "restore a backup with MBX_RELAY_RESTORE_FROM")), store.ErrGone)
)

func unavailableError(why string) error { return &store.UnavailableError{Reason: why} }

// serverError returns the server's error in err, or nil.
func serverError(err error) (pg *pgconn.PgError) {
	errors.As(err, &pg)
	return pg
}

func hasCode(err error, codes ...string) bool {
	pg := serverError(err)
	return pg != nil && slices.Contains(codes, pg.Code)
}

// translateError converts an error of the driver to one of package store. It never includes the
// URL or the server's message, which may quote stored data.
func translateError(err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, context.Canceled) {
		return context.Canceled
	}
	pg, explained := serverError(err), pgdriver.Explain(err)
	temporary := unavailableError(explained.Error()) // not a context's error
	connecting := errors.As(err, new(*pgconn.ConnectError))
	switch {
	case pg == nil:
		return temporary
	case pg.Code == codeReadOnly:
		return errReadOnly
	case pg.Code == codeLockNotAvailable:
		return errLocked
	case pg.Code == codeDiskFull:
		return fmt.Errorf("%w: free some space on the database server", store.ErrFull)
	case pg.Code == codeNoTable, pg.Code == codeNoSchema:
		return errGone
	case connecting && hasPrefix(pg.Code, classAuthorisation, classNoDatabase, classSyntaxOrAccess, classBadData):
		return tables.Tag(fmt.Errorf("%w: %w", ErrRejected, explained), store.ErrUnavailable)
	case pg.Code == codeNoPrivilege:
		return tables.Tag(fmt.Errorf("%w: %s", ErrRejected, missingPrivilege(pg)), store.ErrUnavailable)
	case !connecting && hasPrefix(pg.Code, classUnsupported, codeNoFunction, codeWrongObjectState, classPLpgSQL) && functionOf(pg) != "":
		return tables.Tag(fmt.Errorf("%w: the server refuses the function %s (SQLSTATE %s): see its log", ErrRejected, functionOf(pg), pg.Code), store.ErrUnavailable)
	case connecting, pg.Routine == "", pg.SeverityUnlocalized == "FATAL": // only a pooler or proxy names no routine
		return temporary
	case hasPrefix(pg.Code, classConnection, codeIdleTimeout, codeTransactionTimeout, classRollback,
		classResources, classObjectState, classIntervention, classSystem, classSnapshot):
		return temporary
	}
	return fmt.Errorf("%w%s", explained, errorSubject(pg))
}

// The server names these only in its message. They choose the advice, never the outcome.
var (
	deniedObject   = lazyregexp.New(`^permission denied (?:for|to) (database|function|schema|table|view|sequence|set parameter) "?(\w*)`)
	systemFunction = lazyregexp.New(`\bpg_[a-z_]+`)
)

// functionOf returns the system function that an error is about, or "".
func functionOf(pg *pgconn.PgError) string {
	return systemFunction().FindString(strings.ReplaceAll(pg.Message+" "+pg.Where+" "+pg.Routine, "pg_catalog.", ""))
}

// missingPrivilege explains codeNoPrivilege. It omits the database's name, a part of the URL.
func missingPrivilege(pg *pgconn.PgError) string {
	const asOwner = "connect as the owner of the database and of its schema " + schema
	switch m := deniedObject().FindStringSubmatch(pg.Message); {
	case pg.Routine == "pg_terminate_backend":
		return "permission denied for another role's session: GRANT pg_signal_backend to the relay's role"
	case m == nil && functionOf(pg) != "":
		return "permission denied for " + functionOf(pg) + ": see the server's log"
	case m == nil:
		return "permission denied: " + asOwner
	case m[1] == "database":
		return "permission denied for the database: GRANT CREATE on it to the relay's role, or " + asOwner
	default:
		grant := map[string]string{"function": "EXECUTE", "schema": "USAGE, CREATE", "view": "SELECT", "set parameter": "SET"}[m[1]]
		if m[1] == "table" && strings.HasPrefix(m[2], "pg_") {
			grant = "SELECT"
		}
		return fmt.Sprintf("permission denied for %s %s: GRANT %s on it to the relay's role", strings.TrimPrefix(m[1], "set "), m[2], cmp.Or(grant, "ALL"))
	}
}

// errorSubject names the constraint or column of an error.
func errorSubject(pg *pgconn.PgError) string {
	if name := pg.ConstraintName + pg.ColumnName; name != "" {
		return ", at " + name
	}
	return ""
}

func hasPrefix(s string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(s, p) })
}
