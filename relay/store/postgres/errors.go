package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/agentmbx/agentmbx/relay/internal/pgdriver"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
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
	codeReadOnly         = "25006"
	codeNoPrivilege      = "42501"
	codeNoSchema         = "3F000"
	codeNoTable          = "42P01"
	codeDiskFull         = "53100"
	codeLockNotAvailable = "55P03"
)

var (
	errReadOnly = unavailableError("it is read-only: connect to the primary server, and check default_transaction_read_only and the free disk space")
	errStandby  = unavailableError("the server is a read-only standby: promote it, or connect to the primary server")
	errRewound  = unavailableError("it may have lost commits, and the epoch is being changed")
	errLocked   = unavailableError("another session has held a lock for too long, as a restore, a migration or VACUUM FULL does")
	errGone     = tables.Tag(unavailableError("the schema "+schema+" was dropped or moved: put it back, or stop all replicas and restore a backup"), store.ErrGone)
)

func unavailableError(why string) error { return &store.UnavailableError{Reason: why} }

// serverError returns the server's error in err, or nil.
func serverError(err error) (pg *pgconn.PgError) {
	errors.As(err, &pg)
	return pg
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
	case connecting && hasPrefix(pg.Code, "28", "3D", "42", "22"):
		return tables.Tag(fmt.Errorf("%w: %w", ErrRejected, explained), store.ErrUnavailable)
	case pg.Code == codeNoPrivilege:
		return tables.Tag(fmt.Errorf("%w: permission denied: connect as the owner of the database and of its schema %s", ErrRejected, schema), store.ErrUnavailable)
	case connecting, hasPrefix(pg.Code, "08", "25P03", "25P04", "40", "53", "55", "57", "58", "72"):
		return temporary
	}
	return fmt.Errorf("%w%s", explained, errorSubject(pg))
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
