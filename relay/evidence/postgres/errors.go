package postgres

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/internal/pgdriver"
)

// Error reports a failed connection or statement. It never includes the driver's or the
// server's message, which may quote the DSN or an event.
type Error struct {
	What string // the cause and the next step
	Code string // SQLSTATE; empty if the server sent none
}

func (e *Error) Error() string {
	return (*pgdriver.Error)(e).Error()
}

// SQLState returns Code, for libraries that retry transactions.
func (e *Error) SQLState() string { return e.Code }

// SQLSTATE codes.
const (
	divisionByZero        = "22012"
	invalidParameter      = "22023"
	untranslatable        = "22P05"
	insufficientPrivilege = "42501"
	refusedEvent          = "MBX01" // raised by the schema, with the refusal's code as the detail
)

const noOutbox = "this database has no outbox: run agentmbx evidence migrate"

// advice gives the cause and the next step for the SQLSTATEs that are specific to the outbox.
var advice = map[string]string{
	"22021": "an ID contains a NUL or is not UTF-8: remove those bytes",
	"3F000": noOutbox,
	"42501": "permission denied: GRANT " + RelayRole + " (relays) or " + AppRole + " (producers) to the login role",
	"42704": noOutbox,
	"42883": "the outbox is missing or out of date: run agentmbx evidence migrate",
	"42P06": "the database has a schema named evidence that is not an outbox: rename it, or use another database",
}

// translateError converts a driver error to one that is safe to show. It returns this package's
// own errors unchanged.
func translateError(err error) error {
	var pg *pgconn.PgError
	switch {
	case err == nil, errors.As(err, new(*Error)), errors.As(err, new(*evidence.RefusedError)):
		return err
	case errors.Is(err, context.Canceled):
		return context.Canceled
	case errors.Is(err, pgx.ErrTxClosed):
		return &Error{What: "the transaction has ended: write events before you commit"}
	}
	if errors.As(err, &pg) && !errors.As(err, new(*pgconn.ConnectError)) {
		switch {
		case pg.Code == refusedEvent:
			return &evidence.RefusedError{Code: pg.Detail, Text: pg.Message}
		case pg.Code == untranslatable:
			return &evidence.RefusedError{Code: evidence.CodeBadPayload, Text: "payload: PostgreSQL cannot store the character \\u0000"}
		case advice[pg.Code] != "":
			return &Error{advice[pg.Code], pg.Code}
		}
	}
	err = pgdriver.Explain(err)
	if explained, ok := err.(*pgdriver.Error); ok {
		return (*Error)(explained)
	}
	return err
}

// roleError converts an error from the start of a transaction, where the role is set.
func roleError(err error, role string) error {
	if pg := (*pgconn.PgError)(nil); errors.As(err, &pg) {
		switch pg.Code {
		case invalidParameter: // the role does not exist
			return &Error{noOutbox, pg.Code}
		case insufficientPrivilege:
			return &Error{"the login role cannot act as " + role + ": GRANT " + role + " to it", pg.Code}
		case divisionByZero:
			return &Error{What: "the transaction is not running as " + role + ": connect directly, or use a pooler in session or transaction mode"}
		}
	}
	return translateError(err)
}
