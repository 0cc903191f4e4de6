package sink

import (
	"context"
	"database/sql"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
)

// Last returns the event of a session that was projected last and is not tombstoned, or
// the zero Event if there is none. An empty session matches every event.
func (s *SQLite) Last(ctx context.Context, session string) (evidence.Event, error) {
	list, err := s.Query(ctx, Filter{Session: session}, 1)
	if len(list) == 0 {
		return evidence.Event{}, err
	}
	return list[0].Event, err
}

// Received reports whether the file has an event, or a tombstone for its session.
func (s *SQLite) Received(ctx context.Context, event uuid.UUID, session string) (found bool, err error) {
	err = s.withDB(ctx, func(db *sqlitefile.DB) error {
		return db.QueryRowContext(ctx, `SELECT EXISTS (SELECT 1 FROM projected WHERE event_id = ?) OR EXISTS (SELECT 1 FROM buried WHERE resource_id = ?)`,
			event[:], session).Scan(&found)
	})
	return found, err
}

// Tombstones returns the IDs of the tombstoned sessions of all organisations.
func (s *SQLite) Tombstones(ctx context.Context) (sessions []string, err error) {
	return s.collect(ctx, scanString, "SELECT DISTINCT resource_id FROM buried")
}

// Sessions returns the IDs of the sessions that have events and no tombstone.
func (s *SQLite) Sessions(ctx context.Context) (sessions []string, err error) {
	// This seeks once for each session, where DISTINCT would read every event.
	return s.collect(ctx, scanString, `WITH RECURSIVE s(id) AS (SELECT min(resource_id) FROM projected
		UNION ALL SELECT (SELECT min(resource_id) FROM projected WHERE resource_id > s.id) FROM s WHERE s.id NOTNULL)
		SELECT id FROM s WHERE id NOTNULL EXCEPT SELECT resource_id FROM buried`)
}

func scanString(rows *sql.Rows) (s string, err error) {
	err = rows.Scan(&s)
	return s, err
}

// RemoveTombstone lets the file accept a session's events again, in every organisation.
// The events that the tombstone deleted do not return.
func (s *SQLite) RemoveTombstone(ctx context.Context, session string) error {
	return s.inWriteTx(ctx, func(t *sql.Tx) error {
		_, err := t.ExecContext(ctx, "DELETE FROM buried WHERE resource_id = ?", session)
		return err
	})
}
