package file

import (
	"context"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/internal/backend"
)

// columns is the select list and FROM clause that scanRow expects.
const columns = `o.id, o.event_id, o.org_id, o.aggregate_id, o.aggregate_seq, o.schema, o.event_type, o.digest_scheme, o.payload_sha256, o.redaction_class,
	o.resource_type, o.resource_id, o.resource_version, o.occurred_at, o.state, o.attempts, o.available_at, o.claimed_at, o.reason, p.payload
	FROM outbox o LEFT JOIN payloads p ON p.id = o.id`

// These queries run often. Each has a partial index, so its cost does not depend on the
// number of events in other states.
const (
	queryDue       = "SELECT " + columns + " WHERE o.state IN ('pending', 'failed') AND o.available_at <= ? ORDER BY o.available_at, o.id LIMIT ?"
	queryPoison    = "SELECT " + columns + " WHERE o.state = 'poison' AND o.id < ? ORDER BY o.id DESC LIMIT ?"
	queryStale     = "SELECT id FROM outbox WHERE state = 'in_flight' AND claimed_at < ?"
	queryAhead     = "SELECT id FROM outbox WHERE state = 'in_flight' AND claimed_at > ?"
	queryPostponed = "SELECT id FROM outbox WHERE state IN ('pending', 'failed') AND available_at > ?"
	queryDelivered = "SELECT id FROM outbox WHERE state = 'delivered' AND delivered_at < ? ORDER BY delivered_at LIMIT ?"
	queryReplay    = "SELECT id FROM outbox WHERE state = 'delivered' AND delivered_at >= ?1 AND delivered_at < ?2 ORDER BY delivered_at LIMIT ?3"
	queryOldest    = "SELECT min(occurred_at) FROM outbox WHERE state IN ('pending', 'failed')"
	queryClaimed   = "SELECT min(claimed_at) FROM outbox WHERE state = 'in_flight'"
)

func scanRow(rows *sql.Rows) (r evidence.Row, err error) {
	var id, org, digest, payload []byte
	var at, available int64
	var claimed sql.NullInt64
	e := &r.Event
	err = rows.Scan(&r.ID, &id, &org, &e.Aggregate, &e.AggregateSeq, &e.Schema, &e.Type, &e.DigestScheme, &digest, &e.Class,
		&e.Fence.Resource, &e.Fence.ID, &e.Fence.Version, &at, &r.State, &r.Attempts, &available, &claimed, &r.Reason, &payload)
	copy(e.ID[:], id)
	copy(e.OrgID[:], org)
	e.Digest, e.Payload, e.At, r.AvailableAt = hex.EncodeToString(digest), payload, fromMillis(at), fromMillis(available)
	r.ClaimedAt = optionalTime(claimed)
	return r, err
}

func fromMillis(ms int64) time.Time { return time.UnixMilli(ms).UTC() }

// optionalTime is like fromMillis, but returns the zero time for NULL.
func optionalTime(ms sql.NullInt64) time.Time {
	if !ms.Valid {
		return time.Time{}
	}
	return fromMillis(ms.Int64)
}

// Claim implements [evidence.Outbox].
func (o *Outbox) Claim(ctx context.Context, n int, now time.Time) (claimed []evidence.Row, err error) {
	return o.inWriteTx(ctx, func(t *sql.Tx) ([]evidence.Row, error) {
		claimed, err := backend.Collect(ctx, t, scanRow, queryDue, now.UnixMilli(), n)
		if err != nil || len(claimed) == 0 {
			return nil, err
		}
		ids := make([]int64, len(claimed))
		for i := range claimed {
			r := &claimed[i]
			ids[i], r.State, r.ClaimedAt = r.ID, evidence.InFlight, backend.Millis(now)
			r.Attempts++
		}
		list, err := json.Marshal(ids)
		if err != nil {
			return nil, err
		}
		_, err = t.ExecContext(ctx, "UPDATE outbox SET state = 'in_flight', attempts = attempts + 1, claimed_at = ? WHERE id IN (SELECT value FROM json_each(?))", now.UnixMilli(), string(list))
		return claimed, err
	})
}

// Finish implements [evidence.Outbox].
func (o *Outbox) Finish(ctx context.Context, outcomes []evidence.Outcome) (done int, err error) {
	lost, err := o.inWriteTx(ctx, func(t *sql.Tx) (lost []int, err error) {
		st, err := t.PrepareContext(ctx, `UPDATE outbox SET state = ?1, reason = ?2, attempts = attempts - (?1 = 'pending'),
			available_at = iif(?1 IN ('pending', 'failed'), ?3, available_at), delivered_at = iif(?1 = 'delivered', ?4, NULL)
			WHERE id = ?5 AND attempts = ?6 AND claimed_at = ?7 AND state = 'in_flight'`)
		if err != nil {
			return nil, err
		}
		defer st.Close()
		for i, e := range outcomes {
			n, err := backend.Affected(st.ExecContext(ctx, string(e.State), backend.Reason(e.Reason), e.AvailableAt.UnixMilli(), backend.Now(o.Now).UnixMilli(), e.ID, e.Attempts, e.ClaimedAt.UnixMilli()))
			if err != nil {
				return nil, err
			}
			if n == 0 {
				lost = append(lost, i)
			}
		}
		return lost, nil
	})
	if err != nil {
		return 0, err
	}
	for _, i := range lost {
		outcomes[i].State = ""
	}
	return len(outcomes) - len(lost), nil
}

// Recover implements [evidence.Outbox].
func (o *Outbox) Recover(ctx context.Context, claimedBefore, now time.Time) (recovered int, err error) {
	at, before, ahead := now.UnixMilli(), claimedBefore.UnixMilli(), now.Add(evidence.MaxAhead).UnixMilli()
	var stale, postponed bool // usually both are false, which avoids a write transaction
	if err := o.db.QueryRowContext(ctx, "SELECT EXISTS ("+queryStale+") OR EXISTS ("+queryAhead+"), EXISTS ("+queryPostponed+")", before, ahead, ahead).Scan(&stale, &postponed); err != nil {
		return 0, o.translateError(err)
	}
	if postponed {
		if _, err := o.execWrite(ctx, "UPDATE outbox SET available_at = ? WHERE id IN ("+queryPostponed+")", at, ahead); err != nil {
			return 0, err
		}
	}
	if !stale {
		return 0, nil
	}
	return o.execWrite(ctx, "UPDATE outbox SET state = 'pending', available_at = ? WHERE id IN ("+queryStale+" UNION ALL "+queryAhead+")", at, before, ahead)
}

// execWrite runs one statement in a transaction and returns the number of rows that it changed.
func (o *Outbox) execWrite(ctx context.Context, query string, args ...any) (rows int, err error) {
	return o.inWriteTx(ctx, func(t *sql.Tx) (int, error) { return backend.Affected(t.ExecContext(ctx, query, args...)) })
}

// Fence implements [evidence.Outbox].
func (o *Outbox) Fence(ctx context.Context, e evidence.Event) (evidence.Fencing, error) {
	found, err := FenceIn(ctx, o.db, e)
	return found, o.translateError(err)
}

// FenceIn is like [Outbox.Fence], but uses the caller's transaction on the outbox's file.
func FenceIn(ctx context.Context, q interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}, e evidence.Event) (evidence.Fencing, error) {
	var version int64
	var ended bool
	err := q.QueryRowContext(ctx, "SELECT version, ended_at IS NOT NULL FROM sessions WHERE org_id = ? AND session_id = ?", e.OrgID[:], e.Fence.ID).Scan(&version, &ended)
	switch {
	case err == sql.ErrNoRows:
		return evidence.NotFound, nil
	case err != nil:
		return "", err
	case ended:
		return evidence.Tombstoned, nil
	case version != e.Fence.Version:
		return evidence.StaleVersion, nil
	}
	return evidence.Alive, nil
}
