package sink

import (
	"cmp"
	"context"
	"database/sql"
	"math"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/internal/backend"
	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
)

// Projected is an event stored in an SQLite sink.
type Projected struct {
	ID int64 `json:"id"` // increases in order of arrival
	evidence.Event
	ProjectedAt time.Time `json:"projected_at"`
}

// Filter selects events. A zero field matches every event.
type Filter struct {
	Org       uuid.UUID
	Type      string // a value that ends in "." matches as a prefix
	Aggregate string
	Session   string
	Since     time.Time // the earliest time of the event, inclusive
	Until     time.Time // the latest time of the event, exclusive
	Before    int64     // the ID of the last event on the previous page
}

// Query returns up to n matching events, most recently projected first.
func (s *SQLite) Query(ctx context.Context, f Filter, n int) (list []Projected, err error) {
	where := []string{"id < ?", `NOT EXISTS (SELECT 1 FROM buried b WHERE b.org_id = p.org_id AND b.resource_type = p.resource_type
		AND b.resource_id = p.resource_id AND b.resource_version >= p.resource_version)`}
	args := []any{cmp.Or(f.Before, math.MaxInt64)}
	and := func(on bool, condition string, arg any) {
		if on {
			where, args = append(where, condition), append(args, arg)
		}
	}
	and(f.Org != uuid.Nil, "org_id = ?", f.Org[:])
	and(f.Type != "", "event_type GLOB ?", typePattern(f.Type))
	and(f.Aggregate != "", "aggregate_id = ?", f.Aggregate)
	and(f.Session != "", "resource_id = ?", f.Session)
	and(!f.Since.IsZero(), "occurred_at >= ?", f.Since.UnixMilli())
	and(!f.Until.IsZero(), "occurred_at < ?", f.Until.UnixMilli())
	return s.collect(ctx, scanProjected, `SELECT id, event_id, org_id, aggregate_id, aggregate_seq, schema, event_type, payload, digest_scheme, payload_sha256,
			redaction_class, resource_type, resource_id, resource_version, occurred_at, projected_at
			FROM projected p WHERE `+strings.Join(where, " AND ")+" ORDER BY id DESC LIMIT ?", append(args, n)...)
}

// collect runs a query on the sink's file and converts each row with scan.
func (s *SQLite) collect[T any](ctx context.Context, scan func(*sql.Rows) (T, error), query string, args ...any) (list []T, err error) {
	err = s.withDB(ctx, func(db *sqlitefile.DB) error {
		list, err = backend.Collect(ctx, db, scan, query, args...)
		return err
	})
	return list, err
}

// typePattern returns the GLOB pattern for Filter.Type.
func typePattern(kind string) string {
	kind = strings.NewReplacer("*", "[*]", "?", "[?]", "[", "[[]").Replace(kind)
	if strings.HasSuffix(kind, ".") {
		kind += "*"
	}
	return kind
}

func scanProjected(rows *sql.Rows) (p Projected, err error) {
	e := &p.Event
	var id, org, payload []byte
	var at, projected int64
	err = rows.Scan(&p.ID, &id, &org, &e.Aggregate, &e.AggregateSeq, &e.Schema, &e.Type, &payload, &e.DigestScheme, &e.Digest,
		&e.Class, &e.Fence.Resource, &e.Fence.ID, &e.Fence.Version, &at, &projected)
	copy(e.ID[:], id)
	copy(e.OrgID[:], org)
	e.Payload, e.At, p.ProjectedAt = payload, time.UnixMilli(at).UTC(), time.UnixMilli(projected).UTC()
	return p, err
}
