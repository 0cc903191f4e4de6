package sink

import (
	"context"
	"database/sql"
	"io/fs"
	"math"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/internal/backend"
	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
)

// SQLite is a sink in a local SQLite file. When a write returns nil, its change survives a
// crash and a power cut. Tombstoned events are deleted. It is safe for concurrent use, also
// by several processes.
type SQLite struct {
	Now func() time.Time // nil means time.Now; set before the first call

	path   string
	shared bool // the file also holds an outbox

	mu       sync.RWMutex // read-locked to use db, locked to replace it
	db       *sqlitefile.DB
	file     fs.FileInfo // the file that db has open
	noReopen bool        // the sink is read-only or closed
}

var (
	_ evidence.Sink   = (*SQLite)(nil)
	_ evidence.Pruner = (*SQLite)(nil)
)

// Write inserts the events that are neither stored already nor tombstoned.
func (s *SQLite) Write(ctx context.Context, events []evidence.Event) (failed map[int]error, err error) {
	return nil, s.inWriteTx(ctx, func(t *sql.Tx) error { return s.insertEvents(ctx, t, events) })
}

func (s *SQLite) insertEvents(ctx context.Context, t *sql.Tx, events []evidence.Event) error {
	st, err := t.PrepareContext(ctx, `INSERT INTO projected (event_id, org_id, aggregate_id, aggregate_seq, schema, event_type, payload, digest_scheme, payload_sha256,
			redaction_class, resource_type, resource_id, resource_version, occurred_at, projected_at)
		SELECT ?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15
		WHERE NOT EXISTS (SELECT 1 FROM buried WHERE org_id = ?2 AND resource_type = ?11 AND resource_id = ?12 AND resource_version >= ?13)
		ON CONFLICT (event_id) DO NOTHING`)
	if err != nil {
		return err
	}
	defer st.Close()
	at := backend.Now(s.Now).UnixMilli()
	for _, e := range events {
		if _, err := st.ExecContext(ctx, e.ID[:], e.OrgID[:], e.Aggregate, e.AggregateSeq, e.Schema, e.Type, string(e.Payload), e.DigestScheme, e.Digest,
			string(e.Class), e.Fence.Resource, e.Fence.ID, e.Fence.Version, e.At.UnixMilli(), at); err != nil {
			return err
		}
	}
	return nil
}

// inWriteTx runs fn in a transaction. On error, nothing is stored.
func (s *SQLite) inWriteTx(ctx context.Context, fn func(t *sql.Tx) error) error {
	return s.withDB(ctx, func(db *sqlitefile.DB) error { return sqlitefile.Write(ctx, db, fn) })
}

// Bury stores tombstones, which hide the resources from Query, and then deletes their
// events. If ctx ends during the deletion, the events stay hidden and the next call for
// those resources continues it.
func (s *SQLite) Bury(ctx context.Context, events []evidence.Event) error {
	if err := s.inWriteTx(ctx, func(t *sql.Tx) error { return insertTombstones(ctx, t, events) }); err != nil {
		return err
	}
	return s.deleteTombstoned(ctx, events)
}

func insertTombstones(ctx context.Context, t *sql.Tx, events []evidence.Event) error {
	for _, e := range events {
		if _, err := t.ExecContext(ctx, `INSERT INTO buried (org_id, resource_type, resource_id, resource_version) VALUES (?, ?, ?, ?)
			ON CONFLICT DO UPDATE SET resource_version = max(resource_version, excluded.resource_version)`,
			e.OrgID[:], e.Fence.Resource, e.Fence.ID, e.Fence.Version); err != nil {
			return err
		}
	}
	return nil
}

// deleteTombstoned deletes the events of tombstoned resources in batches.
func (s *SQLite) deleteTombstoned(ctx context.Context, events []evidence.Event) error {
	for _, r := range resourcesOf(events) {
		for after := int64(0); ; {
			last, err := s.deleteBatch(ctx, r, after)
			if err != nil {
				return err
			}
			if last == 0 {
				break
			}
			after = last
		}
	}
	return nil
}

// deleteBatchSize limits the events examined in one transaction, which blocks other writers.
const deleteBatchSize = 1000

// deleteBatch deletes one batch of a resource's events with IDs above after. It returns the
// last ID examined, or 0 if there was none. Sessions of other organisations may have the
// same ID and are kept.
func (s *SQLite) deleteBatch(ctx context.Context, r resourceRow, after int64) (last int64, err error) {
	err = s.withDB(ctx, func(db *sqlitefile.DB) error {
		err := db.QueryRowContext(ctx, "SELECT ifnull(max(id), 0) FROM (SELECT id FROM projected WHERE resource_id = ? AND id > ? ORDER BY id LIMIT ?)", r.ID, after, deleteBatchSize).Scan(&last)
		if err != nil || last == 0 {
			return err
		}
		_, err = db.ExecContext(ctx, "DELETE FROM projected WHERE resource_id = ? AND id > ? AND id <= ? AND org_id = ? AND resource_type = ? AND resource_version <= ?",
			r.ID, after, last, r.OrgID[:], r.Type, r.Version)
		return err
	})
	return last, err
}

// Prune removes up to limit events that were projected before a time, oldest first, in one
// transaction. Their space in the file is reused. Tombstones are kept.
func (s *SQLite) Prune(ctx context.Context, before time.Time, limit int) (n int, err error) {
	err = s.withDB(ctx, func(db *sqlitefile.DB) error {
		n, err = backend.Affected(db.ExecContext(ctx, "DELETE FROM projected WHERE id IN (SELECT id FROM projected WHERE projected_at < ? ORDER BY projected_at LIMIT ?)", before.UnixMilli(), limit))
		return err
	})
	return n, err
}

// Ready checks that the file can be read.
func (s *SQLite) Ready(ctx context.Context) error {
	return s.withDB(ctx, func(db *sqlitefile.DB) error {
		n := 0
		return db.QueryRowContext(ctx, "SELECT count(*) FROM (SELECT 1 FROM projected LIMIT 1)").Scan(&n)
	})
}

// FenceLookup looks a fence up inside a transaction on the outbox's file.
type FenceLookup func(ctx context.Context, q interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}, e evidence.Event) (evidence.Fencing, error)

// FencedSQLite is an SQLite sink in the outbox's own file, so no session can be deleted
// between the fence check and the write.
type FencedSQLite struct {
	*SQLite
	lookUp FenceLookup
}

var _ evidence.FencedSink = (*FencedSQLite)(nil)

// Fenced returns s as a FencedSink that checks fences with lookUp. The outbox must be in
// the same file.
func (s *SQLite) Fenced(lookUp FenceLookup) *FencedSQLite {
	s.shared = true
	return &FencedSQLite{s, lookUp}
}

// WriteFenced implements [evidence.FencedSink]. It stores tombstones in the same
// transaction and deletes their events afterwards, as time allows, so that the deletion
// cannot fail other events.
func (s *FencedSQLite) WriteFenced(ctx context.Context, events []evidence.Event) (found map[int]evidence.Fencing, failed map[int]error, err error) {
	var alive, deleted []evidence.Event
	err = s.inWriteTx(ctx, func(t *sql.Tx) error {
		found = make(map[int]evidence.Fencing)
		known := make(map[resourceRow]evidence.Fencing) // many events share a session
		for i, e := range events {
			f, ok := known[resourceOf(e)]
			if !ok {
				var err error
				if f, err = s.lookUp(ctx, t, e); err != nil {
					return err
				}
				known[resourceOf(e)] = f
			}
			switch f {
			case evidence.Alive:
				alive = append(alive, e)
				continue
			case evidence.Tombstoned:
				e.Fence.Version = math.MaxInt64 // cover every version
				deleted = append(deleted, e)
			}
			found[i] = f
		}
		if err := insertTombstones(ctx, t, deleted); err != nil {
			return err
		}
		return s.insertEvents(ctx, t, alive)
	})
	if err == nil {
		_ = s.deleteTombstoned(ctx, deleted) // the session's next event or a prune deletes any rows that remain
	}
	return found, nil, err
}
