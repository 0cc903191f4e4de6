package pgdriver

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
)

// Error reports a failed connection or statement.
type Error struct {
	What string // the cause and the next step
	Code string // SQLSTATE; empty if the server sent none
}

func (e *Error) Error() string {
	if e.Code == "" {
		return "PostgreSQL: " + e.What
	}
	return fmt.Sprintf("PostgreSQL: %s (SQLSTATE %s)", e.What, e.Code)
}

const (
	protocolViolation     = "08P01" // PgBouncer's code for all of its own errors
	invalidAuthorization  = "28000"
	undefinedObject       = "42704"
	invalidParameter      = "22023"
	fixedParameter        = "55P02" // only the server's configuration may set it
	internalError         = "XX000"
	insufficientPrivilege = "42501"
)

const (
	noDatabase = "no such database: check its name in the URL, or create it"
	conflict   = "the transaction conflicted with another one: retry it"
	restarting = "the server is stopping or starting: try again when it is up"
)

// advice gives the cause and the next step for a SQLSTATE.
var advice = map[string]string{
	"25006": "the database is read-only: connect to the primary server, and check default_transaction_read_only",
	"25P02": "an earlier statement aborted the transaction: roll it back",
	"25P03": "the server ended an idle transaction: check whether this process was frozen or short of CPU time",
	"28000": "the server rejected the login role: check that it exists and has LOGIN",
	"28P01": "authentication failed: check the user name and password in the database URL",
	"3D000": noDatabase,
	"40001": conflict,
	"40P01": conflict,
	"53100": "the server's disk is full: free some space",
	"53300": "too many connections: close some, or raise max_connections or the role's connection limit",
	"55P03": "timed out waiting for a lock: try again, or raise lock_timeout",
	"57014": "the server cancelled the statement: try again, or raise statement_timeout",
	"57P01": restarting,
	"57P02": restarting,
	"57P03": restarting,
}

// Explain converts an error of the driver to an [*Error], or to one that matches
// context.DeadlineExceeded.
func Explain(err error) error {
	var connect *pgconn.ConnectError
	var pg *pgconn.PgError
	switch {
	case errors.As(err, &connect):
		return connectError(connect)
	case errors.As(err, &pg):
		return serverError(pg)
	}
	return networkError(err)
}

func serverError(pg *pgconn.PgError) *Error {
	return &Error{cmp.Or(poolerAdvice(pg), advice[pg.Code], "the request failed: see the server's log"), pg.Code}
}
