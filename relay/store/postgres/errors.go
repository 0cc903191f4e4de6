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
	readOnly         = "25006"
	noPrivilege      = "42501"
	noSchema         = "3F000"
	noTable          = "42P01"
	diskFull         = "53100"
	lockNotAvailable = "55P03"
)

var (
	errReadOnly = unavailable("it is read-only: connect to the primary server, and check default_transaction_read_only and the free disk space")
	errStandby  = unavailable("the server is a read-only standby: promote it, or connect to the primary server")
	errRewound  = unavailable("it may have lost commits, and the epoch is being changed")
	errLocked   = unavailable("another session has held a lock for too long, as a restore, a migration or VACUUM FULL does")
	errGone     = tables.Tag(unavailable("the schema "+schema+" was dropped or moved: put it back, or stop all replicas and restore a backup"), store.ErrGone)
)

func unavailable(why string) error { return &store.UnavailableError{Reason: why} }

// serverError returns the server's error in err, or nil.
func serverError(err error) (pg *pgconn.PgError) {
	errors.As(err, &pg)
	return pg
}

// plain converts an error of the driver to one of package store. It never includes the
// URL or the server's message, which may quote stored data.
func plain(err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, context.Canceled) {
		return context.Canceled
	}
	pg, explained := serverError(err), pgdriver.Explain(err)
	temporary := unavailable(explained.Error()) // not a context's error
	connecting := errors.As(err, new(*pgconn.ConnectError))
	switch {
	case pg == nil:
		return temporary
	case pg.Code == readOnly:
		return errReadOnly
	case pg.Code == lockNotAvailable:
		return errLocked
	case pg.Code == diskFull:
		return fmt.Errorf("%w: free some space on the database server", store.ErrFull)
	case pg.Code == noTable, pg.Code == noSchema:
		return errGone
	case connecting && hasPrefix(pg.Code, "28", "3D", "42", "22"):
		return tables.Tag(fmt.Errorf("%w: %w", ErrRejected, explained), store.ErrUnavailable)
	case pg.Code == noPrivilege:
		return tables.Tag(fmt.Errorf("%w: permission denied: connect as the owner of the database and of its schema %s", ErrRejected, schema), store.ErrUnavailable)
	case connecting, hasPrefix(pg.Code, "08", "25P03", "25P04", "40", "53", "55", "57", "58", "72"):
		return temporary
	}
	return fmt.Errorf("%w%s", explained, subjectOf(pg))
}

// subjectOf names the constraint or column of an error.
func subjectOf(pg *pgconn.PgError) string {
	if name := pg.ConstraintName + pg.ColumnName; name != "" {
		return ", at " + name
	}
	return ""
}

func hasPrefix(s string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(s, p) })
}
