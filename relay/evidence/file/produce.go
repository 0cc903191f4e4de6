package file

import (
	"context"
	"database/sql"
	"encoding/hex"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/internal/backend"
)

// Put implements [evidence.Producer].
func (o *Outbox) Put(ctx context.Context, events []evidence.Event) (written int, err error) {
	now := backend.Now(o.Now)
	checked := make([]evidence.Event, len(events))
	for i, e := range events {
		if checked[i], err = evidence.Check(e, now); err != nil {
			return 0, err
		}
	}
	return o.inWriteTx(ctx, func(t *sql.Tx) (int, error) { return insertEvents(ctx, t, checked, now) })
}

func insertEvents(ctx context.Context, t *sql.Tx, events []evidence.Event, now time.Time) (written int, err error) {
	row, err := t.PrepareContext(ctx, `INSERT INTO outbox (event_id, org_id, aggregate_id, aggregate_seq, schema, event_type, digest_scheme, payload_sha256,
		redaction_class, resource_type, resource_id, resource_version, occurred_at, available_at)
		VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT (event_id) DO NOTHING RETURNING id`)
	if err != nil {
		return 0, err
	}
	defer row.Close()
	payload, err := t.PrepareContext(ctx, "INSERT INTO payloads (id, payload) VALUES (?, ?)")
	if err != nil {
		return 0, err
	}
	defer payload.Close()
	for _, e := range events {
		digest, err := hex.DecodeString(e.Digest)
		if err != nil {
			return 0, err
		}
		var id int64
		switch err := row.QueryRowContext(ctx, e.ID[:], e.OrgID[:], e.Aggregate, e.AggregateSeq, e.Schema, e.Type, e.DigestScheme, digest,
			string(e.Class), e.Fence.Resource, e.Fence.ID, e.Fence.Version, e.At.UnixMilli(), now.UnixMilli()).Scan(&id); err {
		case nil:
			if _, err := payload.ExecContext(ctx, id, string(e.Payload)); err != nil {
				return 0, err
			}
			written++
		case sql.ErrNoRows:
			same := false
			if err := t.QueryRowContext(ctx, "SELECT org_id = ? AND event_type = ? AND aggregate_id = ? AND aggregate_seq = ? AND payload_sha256 = ? FROM outbox WHERE event_id = ?",
				e.OrgID[:], e.Type, e.Aggregate, e.AggregateSeq, digest, e.ID[:]).Scan(&same); err != nil {
				return 0, err
			}
			if !same {
				return 0, &evidence.RefusedError{Code: evidence.CodeExists, Text: "event_id belongs to a different event"}
			}
		default:
			return 0, err
		}
	}
	return written, nil
}

// Touch implements [evidence.Producer].
func (o *Outbox) Touch(ctx context.Context, org uuid.UUID, session string, version int64) error {
	return o.writeSession(ctx, org, session, version, `INSERT INTO sessions (org_id, session_id, version) VALUES (?1, ?2, ?3)
		ON CONFLICT DO UPDATE SET version = excluded.version WHERE version < excluded.version AND ended_at IS NULL`)
}

// Tombstone implements [evidence.Producer].
func (o *Outbox) Tombstone(ctx context.Context, org uuid.UUID, session string) error {
	return o.writeSession(ctx, org, session, 1, `INSERT INTO sessions (org_id, session_id, version, ended_at) VALUES (?1, ?2, ?3, ?4)
		ON CONFLICT DO UPDATE SET ended_at = excluded.ended_at WHERE ended_at IS NULL`)
}

// writeSession validates a session and runs query with its organisation, ID, version and
// the current time.
func (o *Outbox) writeSession(ctx context.Context, org uuid.UUID, session string, version int64, query string) error {
	if err := evidence.CheckSession(org, session, version); err != nil {
		return err
	}
	_, err := o.execWrite(ctx, query, org[:], session, version, backend.Now(o.Now).UnixMilli())
	return err
}
