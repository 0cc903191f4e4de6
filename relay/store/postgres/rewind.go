package postgres

import (
	"cmp"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/store"
)

// rewindGap is added to the count of commits after some were lost, so that it exceeds what
// any replica has seen.
const rewindGap = 1 << 32

// skipIDs keeps the IDs of lost runs, denials and log entries from being used again.
const skipIDs = `SELECT setval(oid, coalesce(pg_sequence_last_value(oid), 0) + 10000) FROM pg_class
	WHERE relkind = 'S' AND relnamespace = CAST('` + schema + `' AS regnamespace)`

// commitRewind commits Member.Rewound, and begins another transaction.
func (w *writer) commitRewind(m *store.Member) error {
	reason := w.state.rewindReason()
	w.state.commits, w.state.lastServer = max(w.state.commits, w.state.seen)+rewindGap, w.state.server
	w.conn.Writes++
	w.session.enqueue(skipIDs, nil, nil)
	err := w.tx.Call(func() error { return m.Rewound(w.tx, reason) })
	if err = cmp.Or(err, w.conn.Failed); err == nil {
		err = w.commit()
	}
	if err != nil {
		w.abortTx()
		return fmt.Errorf("%w: %v", errRewound, err)
	}
	return w.begin(nil)
}

// rewindReason returns why commits may have been lost, or "".
func (st writerRow) rewindReason() string {
	switch {
	case st.server != st.lastServer:
		return fmt.Sprintf("the database's system identifier or timeline changed from %s to %s, as in a failover or a restore", st.lastServer, st.server)
	case st.commits < st.seen:
		return "the database was rolled back to an earlier state"
	}
	return ""
}

// refuseRewound keeps a replica from reading until the epoch has changed.
func (s *Store) refuseRewound(st writerRow) error {
	if st.rewindReason() == "" || s.member.Load() == nil {
		return nil
	}
	s.retryWrite()
	return errRewound
}
