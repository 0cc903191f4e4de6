package fleet

import (
	"database/sql"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestSeededRowsAreThoseOfPushes(t *testing.T) {
	dir := t.TempDir()
	testkit.NoError(t, Seed(t.Context(), dir, GroupSize, 1))
	seeded := testkit.Must(sql.Open("sqlite", filepath.Join(dir, StoreDir, sqlite.FileName)))
	defer seeded.Close()
	seeded.SetMaxOpenConns(1) // for ATTACH

	var items []store.Item
	rows := testkit.Must(seeded.Query("SELECT sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at FROM dedup ORDER BY seq"))
	for rows.Next() {
		it := store.Item{Kind: store.KindEnvelope, SenderHost: "host", Wire: []byte("x"), Size: 1}
		var sender, target, hash []byte
		var at int64
		testkit.NoError(t, rows.Scan(&sender, &it.ID, &target, &hash, &it.Seq, &at))
		it.Sender, it.Target, it.Hash, it.AcceptedAt = wire.PublicKey(sender), wire.PublicKey(target), [32]byte(hash), time.UnixMilli(at)
		items = append(items, it)
	}
	testkit.NoError(t, rows.Err())
	testkit.Equal(t, "items in a day and six hours", len(items), itemsPerMessage*125)

	var next int64
	pushed := relaytest.New(t)
	pushed.SeqNow = func() int64 { return next }
	pushed.OpenStore()
	testkit.NoError(t, pushed.Store.Update(t.Context(), func(tx store.Tx) (err error) {
		for _, it := range items {
			next = it.Seq
			_, errInsert := tx.Insert(it)
			_, errAck := tx.AckThrough(it.Target, it.Seq)
			err = errors.Join(err, errInsert, errAck)
		}
		return err
	}))
	pushed.Stop()

	testkit.Must(seeded.Exec("ATTACH ? AS pushed", filepath.Join(pushed.Dir, sqlite.FileName)))
	for _, table := range []string{"dedup", "dedup_prefixes", "seqs", "acked"} {
		var missing int
		query := "SELECT count(*) FROM (SELECT * FROM pushed." + table + " EXCEPT SELECT * FROM main." + table + ")"
		testkit.NoError(t, seeded.QueryRow(query).Scan(&missing))
		testkit.Equal(t, "rows that the seeded store lacks in "+table, missing, 0)
	}
}
