package postgres

import (
	"cmp"
	"context"
	"strings"

	"github.com/jackc/pgx/v5"
)

// identityPart is a part of a server's ID. Hosted services may withhold its functions.
type identityPart struct {
	expression string
	functions  string
	detects    string
}

var identityParts = []identityPart{
	{"CAST((pg_control_system()).system_identifier AS text)", "pg_control_system()", "a dump restored to another server"},
	{"left(pg_walfile_name(pg_current_wal_lsn()), 8)", "pg_current_wal_lsn() or pg_walfile_name()", "a failover or point-in-time recovery"},
}

// neonBranch identifies a branch on Neon, where all branches have the same ID. It is NULL elsewhere.
const neonBranch = "current_setting('neon.timeline_id', true)"

// serverIdentity shows when the database has moved to another server or timeline.
type serverIdentity struct {
	id         string // SYSTEM/TIMELINE with withheld parts left empty, or "" on a standby
	expression string // SQL that returns id
	withheld   []identityPart
}

// identifyServer tries each part of the ID. It leaves an open transaction usable.
func identifyServer(ctx context.Context, c *pgx.Conn) (server serverIdentity, err error) {
	onPrimary := func(sql string) string { return "CASE WHEN pg_is_in_recovery() THEN '' ELSE " + sql + " END" }
	var usable []string
	for _, part := range identityParts {
		switch err := tryStatement(ctx, c, "SELECT "+onPrimary(part.expression)); {
		case err == nil:
			usable = append(usable, part.expression)
		case isWithheld(err):
			usable, server.withheld = append(usable, "''"), append(server.withheld, part)
		default:
			return server, err
		}
	}
	server.expression = onPrimary("concat(" + strings.Join(usable, ", '/', ") + ")")
	err = c.QueryRow(ctx, "SELECT "+server.expression).Scan(&server.id)
	return server, err
}

// tryStatement runs a query whose failure must not abort an open transaction.
func tryStatement(ctx context.Context, c *pgx.Conn, query string) error {
	if c.PgConn().TxStatus() == 'I' {
		return c.PgConn().Exec(ctx, query).Close()
	}
	err := c.PgConn().Exec(ctx, "SAVEPOINT attempt; "+query).Close()
	rollbackErr := c.PgConn().Exec(ctx, "ROLLBACK TO attempt; RELEASE attempt").Close()
	return cmp.Or(rollbackErr, err)
}

// isWithheld reports whether err may mean that the server refuses to run a function.
// Services differ in the code that they use, so it rules out the other causes.
func isWithheld(err error) bool {
	pg := serverError(err)
	return pg != nil && pg.SeverityUnlocalized == "ERROR" && pg.Routine != "" &&
		!hasPrefix(pg.Code, classConnection, classTransactionState, classRollback, classResources, classIntervention, codeLockNotAvailable, codeNoTable)
}

// completeIDs fills the withheld parts of each ID from the other. The results differ only
// if a part is known to have changed, so replicas with different privileges agree.
func completeIDs(stored, current string) (string, string) {
	if current == "" || current == stored {
		return stored, current
	}
	oldSystem, oldTimeline, _ := strings.Cut(stored, "/")
	system, timeline, _ := strings.Cut(current, "/")
	return cmp.Or(oldSystem, system) + "/" + cmp.Or(oldTimeline, timeline), cmp.Or(system, oldSystem) + "/" + cmp.Or(timeline, oldTimeline)
}

// serverChanged reports whether the database is on another server or timeline than a
// replica last saw. It may then have lost commits without a change of the epoch.
func serverChanged(ctx context.Context, c *pgx.Conn) (bool, error) {
	server, err := identifyServer(ctx, c)
	if err != nil {
		return false, err
	}
	var stored string
	err = c.QueryRow(ctx, "SELECT server FROM writer").Scan(&stored)
	stored, current := completeIDs(stored, server.id)
	return stored != current, err
}
