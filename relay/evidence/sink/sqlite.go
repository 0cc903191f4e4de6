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

// SQLite is a sink in a SQLite file, to be looked at on this machine. When a write
// returns nil, its change survives a crash and a power cut. What is buried is deleted.
// Safe for concurrent use, also by several processes.
type SQLite struct {
	Now func() time.Time // nil means time.Now; set before the first call

	path   string
	shared bool // an outbox stands in the file, too

	mu       sync.RWMutex // held by whoever uses db
	db       *sqlitefile.DB
	file     fs.FileInfo // what db has open
	noReopen bool        // it is only read, or closed: db stays as it is
}

var _ evidence.Sink = (*SQLite)(nil)

// Write inserts the events that are not there, but for those that are buried.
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

// inWriteTx runs fn in a transaction. When it returns an error, nothing of fn is stored.
func (s *SQLite) inWriteTx(ctx context.Context, fn func(t *sql.Tx) error) error {
	return s.withDB(ctx, func(db *sqlitefile.DB) error { return sqlitefile.Write(ctx, db, fn) })
}

// Bury hides resources from Query, remembers them, and deletes what is there of them. When
// ctx ends in that, they are hidden all the same, and the next call goes on.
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

// deleteTombstoned deletes what is there of hidden resources, a piece at a time.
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

// deleteBatchSize is how many events are looked at in one transaction, which others wait for.
const deleteBatchSize = 1000

// deleteBatch deletes what is there of a resource from an id on, and answers how far it
// came; 0 when there was nothing more. Other organizations' sessions may have its name.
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

// Prune removes up to limit events that were projected before a time, the first ones
// first, in one transaction. Their room in the file is used again. What was buried stays
// so.
func (s *SQLite) Prune(ctx context.Context, before time.Time, limit int) (n int, err error) {
	err = s.withDB(ctx, func(db *sqlitefile.DB) error {
		n, err = backend.Affected(db.ExecContext(ctx, "DELETE FROM projected WHERE id IN (SELECT id FROM projected WHERE projected_at < ? ORDER BY projected_at LIMIT ?)", before.UnixMilli(), limit))
		return err
	})
	return n, err
}

// Ready reads from the file.
func (s *SQLite) Ready(ctx context.Context) error {
	return s.withDB(ctx, func(db *sqlitefile.DB) error {
		n := 0
		return db.QueryRowContext(ctx, "SELECT count(*) FROM (SELECT 1 FROM projected LIMIT 1)").Scan(&n)
	})
}

// Looker looks a fence up inside a transaction on the outbox's file.
type Looker func(ctx context.Context, q interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}, e evidence.Event) (evidence.Fencing, error)

// FencedSQLite is a SQLite in the file of the outbox itself: nothing can be deleted
// between the look at an event's fence and its projection.
type FencedSQLite struct {
	*SQLite
	lookUp Looker
}

var _ evidence.FencedSink = (*FencedSQLite)(nil)

// Fenced is the sink with the look at fences of the outbox in the same file.
func (s *SQLite) Fenced(lookUp Looker) *FencedSQLite {
	s.shared = true
	return &FencedSQLite{s, lookUp}
}

// WriteFenced is Write as evidence.FencedSink has it. What is tombstoned is hidden in the
// same transaction, and deleted after it as far as there is time: that costs no other
// event anything.
func (s *FencedSQLite) WriteFenced(ctx context.Context, events []evidence.Event) (found map[int]evidence.Fencing, failed map[int]error, err error) {
	var alive, deleted []evidence.Event
	err = s.inWriteTx(ctx, func(t *sql.Tx) error {
		found = make(map[int]evidence.Fencing)
		known := make(map[resourceRow]evidence.Fencing) // many events are of one session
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
				e.Fence.Version = math.MaxInt64 // no version of it is left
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
		_ = s.deleteTombstoned(ctx, deleted) // the rest goes with the next event about it, or when it is old
	}
	return found, nil, err
}
