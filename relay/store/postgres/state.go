package postgres

import (
	"database/sql/driver"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	nowMillis = "CAST(extract(epoch FROM clock_timestamp()) * 1000 AS bigint)"
	// fromWriter selects the table's only row. While a backup or another old snapshot is open, PostgreSQL
	// keeps every version of it. A backward scan usually finds the newest at once; a lookup by key checks them all.
	fromWriter = " FROM writer ORDER BY one DESC LIMIT 1"
	lockWriter = "SELECT" + fromWriter + " FOR UPDATE"
	// whereLocked finds that row for an update. It requires the write lock, which keeps the row in place.
	whereLocked = " WHERE ctid = (SELECT ctid" + fromWriter + ")"
)

// selectState returns the query for a writerRow, given an expression for the server's ID.
// To save traffic, that ID is NULL if it equals the stored one, and so is each of
// stableColumns that equals its argument.
func selectState(server string) string {
	return `SELECT version, commits, stamp, hosts_stamp, nullif(server, $1), nullif(lease_holder, $2), lease_term, lease_expires,
		nullif(coalesce((SELECT v FROM meta WHERE k = 'relay_pubkey'), ''), $3), ` + nowMillis + `, nullif(` + server + `, server),
		current_setting('default_transaction_read_only') = 'on'` + fromWriter
}

var stableColumns = [...]int{4, 5, 8}

// writerRow is what every transaction reads first.
type writerRow struct {
	version, commits   int64
	stamp              int64
	hostsStamp         hostsStamp
	lastServer, server string
	lease              store.Lease
	key                wire.PublicKey
	now                time.Time
	readOnly           bool

	seen int64 // the most commits that the process knew of before the read
}

// readState queues the read of st. The round trip fails if the store cannot be used.
func (s *Store) readState(c *session, st *writerRow, also func() error) {
	seen := s.seenCommits.Load()
	known, _ := s.stableValues.Load().([len(stableColumns)]any)
	c.enqueue("", []driver.Value{known[0], known[1], known[2]}, func(rows []tables.Row, _ int64) error {
		if len(rows) == 0 {
			return errGone
		}
		r := rows[0]
		for i, column := range stableColumns {
			if r[column] == nil {
				r[column] = known[i]
			}
		}
		s.stableValues.Store([...]any{r[4], r[5], r[8]})
		*st = writerRow{
			version: r.Int(0), commits: r.Int(1), stamp: r.Int(2), hostsStamp: hostsStamp(r.Int(3)), lastServer: r.Text(4),
			lease: store.Lease{Holder: r.Text(5), Term: r.Int(6), Expires: r.Time(7)},
			key:   r.Key(8), now: r.Time(9), server: r.Text(4), readOnly: r.Int(11) == 1, seen: seen,
		}
		if r[10] != nil {
			st.lastServer, st.server = completeIDs(st.lastServer, r.Text(10))
		}
		if err := s.checkState(*st); err != nil {
			return tables.Tag(err, store.ErrUnavailable)
		}
		s.recordCommits(st.commits)
		s.recordStamp(st.stamp)
		if also != nil {
			return also()
		}
		return nil
	}).readsState = true
}

// checkState refuses a store that was upgraded or given another key.
func (s *Store) checkState(st writerRow) error {
	switch {
	case st.server == "":
		return errStandby
	case st.version > int64(len(migrations)):
		return newerSchemaError(int(st.version))
	}
	return checkKey(st.key, s.key)
}

// recordCommits raises Store.seenCommits.
func (s *Store) recordCommits(commits int64) {
	for seen := s.seenCommits.Load(); commits > seen && !s.seenCommits.CompareAndSwap(seen, commits); {
		seen = s.seenCommits.Load()
	}
}

// isOutage reports whether an error is the database's, and not that of one call.
func isOutage(err error) bool {
	return errors.Is(err, store.ErrUnavailable) || errors.Is(err, store.ErrUnknownOutcome)
}
