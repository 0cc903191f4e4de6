package postgres

import (
	"database/sql/driver"
	"encoding/base64"
	"fmt"
	"maps"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	notifyChannel = "agentmbx_relay"
	ringSize      = 1024 // commits
	// notifiedHosts is the most hosts that a notification lists. Its limit is 8,000 bytes.
	notifiedHosts = 150
)

// sendWakeups queues the statements that report a commit's wake-ups to other processes.
//
// A commit that changes hosts lists no keys in its notification. The others then read the ring together with
// the stamp, so they outdate their caches before they wake a poll. The leader also uploads a revocation at once.
func (s *Store) sendWakeups(c *session, commit int64, t *tx, changesHosts bool) {
	if changesHosts {
		c.enqueue("NOTIFY "+notifyChannel, nil, nil)
	}
	if !t.wokeAll && len(t.woken) == 0 {
		return
	}
	var hosts []byte
	if !t.wokeAll {
		for key := range t.woken {
			hosts = append(hosts, key[:]...)
		}
	}
	c.enqueue(`INSERT INTO wakeups VALUES (?, ?, ?, ?) ON CONFLICT (slot) DO UPDATE SET n = excluded.n, stamp = excluded.stamp, hosts = excluded.hosts`,
		[]driver.Value{commit % ringSize, commit, s.id.Load(), hosts}, nil)
	if changesHosts {
		return
	}
	if c.borrowed != nil && !c.borrowed.hasNotify { // the others then read the ring
		c.enqueue("NOTIFY "+notifyChannel, nil, nil)
		return
	}
	if len(t.woken) > notifiedHosts {
		hosts = nil
	}
	c.enqueue("SELECT pg_notify('"+notifyChannel+"', ?)", []driver.Value{fmt.Sprint(s.id.Load(), " ", commit, " ", base64.StdEncoding.EncodeToString(hosts))}, nil).notifies = true
}

// onNotification reports the hosts that another process's notification lists, or else asks
// for a read of the ring.
func (w *watcher) onNotification(payload string) {
	var process, commit int64
	var list string
	_, err := fmt.Sscan(payload, &process, &commit, &list)
	if process == w.store.id.Load() {
		return
	}
	hosts, undecodable := base64.StdEncoding.DecodeString(list)
	if err != nil || undecodable != nil {
		w.requestPoll()
		return
	}
	w.mu.Lock()
	isNew := commit > w.through
	if isNew && len(w.notified) < ringSize {
		w.notified[commit] = true
	}
	w.mu.Unlock()
	if isNew {
		w.wake(tables.UnpackKeys(hosts))
	}
}

// wake outdates what is cached about the queues of hosts, and then wakes their polls. nil means all hosts.
func (w *watcher) wake(hosts []wire.PublicKey) {
	if hosts == nil {
		w.store.versions.OutdateAll()
	}
	for _, key := range hosts {
		w.store.versions.OutdateQueue(key)
	}
	w.store.member.Load().Wake(hosts)
}

// outdateHosts counts the changes that a new stamp shows. woken must have the keys of all the commits
// since the last one, except for those whose notifications listed them.
func (w *watcher) outdateHosts(stamp hostsStamp, woken []wire.PublicKey) {
	switch stamp.scopeSince(w.hostsStamp) {
	case tables.AllHosts:
		w.store.versions.OutdateAll()
	case tables.SomeHosts:
		for _, key := range woken {
			w.store.versions.OutdateHost(key)
		}
	}
	w.hostsStamp = stamp
}

// readWakeups reports the wake-ups that no notification has. A later commit overwrites a slot only
// after ringSize others, so reading at most half of the ring misses nothing.
func (w *watcher) readWakeups() (st writerRow, err error) {
	id := w.store.id.Load()
	w.session.begin("")
	w.store.readState(w.session, &st, func() error { return w.store.refuseRewound(st) })
	results, err := w.session.Query(tables.Statement{
		Query: `SELECT n, hosts FROM generate_series(CAST(?1 AS bigint) + 1, least((SELECT commits` + fromWriter + `), ?1 + ?2 / 2)) g
			JOIN wakeups ON slot = g % ?2 AND n = g WHERE stamp <> ?3`,
		Args: []driver.Value{w.through, int64(ringSize), id},
	})
	if err != nil {
		return st, err
	}
	all := st.commits-w.through > ringSize/2 || st.commits < w.through || id != w.store.id.Load()
	var hosts []wire.PublicKey
	w.mu.Lock()
	for _, r := range results[0] {
		if n := r.Int(0); n <= st.commits && !w.notified[n] {
			all, hosts = all || r[1] == nil, append(hosts, tables.UnpackKeys(r.Bytes(1))...)
		}
	}
	w.through = st.commits
	maps.DeleteFunc(w.notified, func(n int64, _ bool) bool { return n <= st.commits })
	w.mu.Unlock()
	w.outdateHosts(st.hostsStamp, hosts)
	if all {
		w.wake(nil)
	} else if len(hosts) > 0 {
		w.wake(hosts)
	}
	return st, nil
}
