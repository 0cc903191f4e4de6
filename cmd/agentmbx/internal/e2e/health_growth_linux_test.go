package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// serveWithPast starts a relay on a store that write has given a history.
func (r *watchedRelay) serveWithPast(write func(store.Tx) error) {
	r.serveHosts()
	r.Stop()
	st := testkit.Must(sqlite.Open(r.t.Context(), sqlite.Options{Dir: r.dir}))
	testkit.NoError(r.t, st.Update(r.t.Context(), func(tx store.Tx) error { return write(tx) }))
	testkit.NoError(r.t, st.Close())
	r.serve()
}

// serveAfterTraffic starts a relay on a small volume, two days after it began to deliver 1,000 items
// an hour for the given hours.
func (r *watchedRelay) serveAfterTraffic(hours int) {
	r.dir = filepath.Join(testkit.SmallVolume(r.t, 256), "store")
	began := time.Now().Truncate(time.Hour).Add(-48 * time.Hour)
	r.serveWithPast(func(tx store.Tx) error {
		for i := range hours {
			hour := store.Rollup{Step: time.Hour, At: began.Add(time.Duration(i) * time.Hour), Minutes: 1, Stats: store.Stats{Accepted: 1000, Acked: 1000}}
			if err := tx.AddRollup(hour); err != nil {
				return err
			}
		}
		return nil
	})
}

func outgrowVolume(r *watchedRelay) (repair func()) {
	r.env = append(r.env, "MBX_BACKUP_SCHEDULE=0 0 29 2 *")
	r.serveAfterTraffic(48)
	return func() { r.restart("MBX_BACKUP_SCHEDULE=off") }
}

// serveAfterOutage starts a relay with more outdated dedup rows than one round of a sweep removes.
func serveAfterOutage(r *watchedRelay) {
	r.serveWithPast(func(tx store.Tx) error {
		body, accepted := []byte("{}"), time.Now().AddDate(0, 0, -22)
		for i := range 12_000 {
			seq, err := tx.Insert(store.Item{Sender: r.key, Target: r.key, Kind: store.KindReceipt, ID: fmt.Sprint("old-", i), Wire: body, Hash: wire.Hash(body), AcceptedAt: accepted})
			if err == nil {
				_, err = tx.AckThrough(r.key, seq)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	r.awaitUntil(time.Now().Add(noticeWithin), "the sweep catches up", func() bool {
		return strings.Contains(r.run("admin", "jobs", "runs", "sweep").out, "12000 dedup rows pruned")
	})
}

// fallBehind stores what an hour of slow sweeps leaves. TestSweepThatFallsBehind in package admin has that hour.
func fallBehind(r *watchedRelay) (repair func()) {
	server, name := r.useDatabase()
	r.useBucket()
	r.serveHosts()
	r.awaitUntil(time.Now().Add(noticeWithin), "the first sweep ends", func() bool {
		return strings.Contains(r.run("admin", "jobs", "runs", "sweep").out, "dedup rows pruned")
	})
	server.Exec(r.t, server.AdminDSN(name), `INSERT INTO agentmbx_relay.state (name, value) VALUES ('sweep-backlog', '{"sweeps":6,"growth":90000}')`)
	return func() { r.run("admin", "jobs", "run", "sweep").want(r.t, 0, "") }
}
