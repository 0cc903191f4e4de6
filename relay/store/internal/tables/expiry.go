package tables

import (
	"math"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// waitingMessages selects the messages of live hosts that expire after ?1 and by ?2, and were
// accepted from ?3. A join could make the database begin with the enrolments.
const waitingMessages = ` FROM items i WHERE expires_at > ?1 AND expires_at <= ?2 AND accepted_at >= ?3 AND kind = 'envelope'
	AND (SELECT revoked_at IS NULL FROM enrolments WHERE host_pubkey = i.target_pubkey)`

func (r Reader) ScanExpiry(q store.ExpiryQuery) (step store.ExpiryStep, err error) {
	after, end := q.After.UnixMilli(), int64(math.MaxInt64)
	if _, err := r.Conn.One(func(row Row) { end, step.End = row.Int(0), row.Time(0) },
		"SELECT expires_at FROM items WHERE expires_at > ? ORDER BY expires_at LIMIT 1 OFFSET CAST(? AS bigint)", after, q.Limit-1); err != nil {
		return step, err
	}
	found, err := r.Conn.One(func(row Row) { step.First = row.Time(0) },
		"SELECT expires_at"+waitingMessages+" ORDER BY expires_at LIMIT 1", after, end, q.From.UnixMilli())
	if err != nil || !found || step.First.After(q.Until) {
		return step, err
	}
	notice := sqlMin("(expires_at - accepted_at) / 4", "CAST(?4 AS bigint)")
	step.Hosts, err = r.Conn.Collect(func(row Row) store.ExpiringHost {
		return store.ExpiringHost{Key: row.Key(0), Name: row.Text(1), UrgentAt: row.Time(2), ExpiresAt: row.Time(3)}
	}, `SELECT target_pubkey, (SELECT host_name FROM enrolments WHERE host_pubkey = m.target_pubkey), min(urgent_at), min(expires_at)
		FROM (SELECT target_pubkey, expires_at, expires_at - `+notice+" AS urgent_at"+waitingMessages+" ORDER BY expires_at LIMIT ?5) m GROUP BY target_pubkey",
		step.First.UnixMilli()-1, min(end, q.Until.UnixMilli()), max(q.From.UnixMilli(), q.ListFrom.UnixMilli()), q.Notice.Milliseconds(), int64(math.MaxInt64)) // a limit keeps the grouping from choosing the index
	return step, err
}

func (r Reader) CountShortLived(from time.Time, retention time.Duration, limit int) (n int64, more bool, err error) {
	for _, held := range []bool{false, true} {
		if _, err := r.Conn.One(func(row Row) { n, more = n+row.Int(0), more || row.Int(1) > int64(limit) },
			`SELECT count(CASE WHEN accepted_at >= ?1 AND expires_at - accepted_at < ?2 THEN 1 END), count(*)
			FROM (SELECT accepted_at, expires_at FROM `+ItemTable(held)+" WHERE expires_at > 0 ORDER BY expires_at LIMIT ?3) i",
			from.UnixMilli(), retention.Milliseconds(), limit+1); err != nil {
			return 0, false, err
		}
	}
	return n, more, nil
}
