package sqlite

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// pushMany queues n items from alpha for beta, and returns their IDs.
func pushMany(prefix string, n int) (storeChange, []string) {
	var pushes []storeChange
	var ids []string
	for i := range n {
		ids = append(ids, fmt.Sprint(prefix, i))
		pushes = append(pushes, pushItem("beta", "alpha", ids[i]))
	}
	return inSequence(pushes...), ids
}

func wantNoDedupRow(t *testing.T, r store.Reader, id string) {
	t.Helper()
	if _, err := r.Dedup(key("alpha"), id, key("beta")); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("dedup row of %s: got %v; want none, so that it can be pushed again", id, err)
	}
}

func TestMergeSkipsAndCountsDamagedMail(t *testing.T) {
	t.Parallel()
	body := []byte("a body that the disk damages")
	flipped := func(tx store.Tx) error {
		it := storetest.Mail(key("beta"), key("alpha"), "flipped", len(body))
		it.Wire, it.Hash = body, wire.Hash(body)
		return push(tx, it)
	}
	badTime := func(tx store.Tx) error {
		return tx.(*rawTx).sql("UPDATE items SET expires_at = 1 << 60 WHERE item_id = 'time'")
	}
	copied, current := backupAndStore(t, enrolThreeHosts,
		inSequence(pushItem("beta", "alpha", "m1"), flipped, pushItem("beta", "alpha", "time"), badTime, pushItem("beta", "alpha", "m2")))
	writeFile(t, current, bytes.ReplaceAll(readFile(t, current), body, bytes.ToUpper(body)))
	for path, o := range map[string]RestoreOptions{current: {}, "": {Salvage: mustSalvage(t, current)}} {
		s, done := mustRenew(t, copyOfFile(t, copied), path, o)
		testkit.Equal(t, "kept, damaged and to resend", fmt.Sprint(done.Mail, done.DamagedMail, done.NewerMail), "2 2 2")
		mustView(t, s, func(r store.Reader) error {
			wantQueue(t, r, "beta", "m1", "m2")
			wantNoDedupRow(t, r, "flipped")
			return nil
		})
	}
}

// The root page of items leads to every item, but holds none of them.
func TestSalvageKeepsMailInQueueOrder(t *testing.T) {
	t.Parallel()
	pushAcked, _ := pushMany("acked", 300)
	pushQueued, ids := pushMany("m", 100)
	o := testOptions(t.TempDir())
	live := mustOpen(t, o)
	applyChanges(t, live, enrolThreeHosts)
	copied := mustCopy(t, live, CopyOptions{})
	var head int64
	applyChanges(t, live, pushAcked,
		func(tx store.Tx) (err error) { head, err = tx.Head(key("beta")); return err },
		pushQueued,
		func(tx store.Tx) error { _, err := tx.AckThrough(key("beta"), head); return err },
		func(tx store.Tx) error { return tx.(*rawTx).sql("UPDATE items SET rowid = -rowid") })
	checkedClose(t, live)
	current := checkpointedFile(t, o.Dir)
	for _, table := range []string{"dedup", "seqs", "items"} {
		t.Run(table, func(t *testing.T) {
			damaged := copyOfFile(t, current)
			zeroRoots(t, damaged, table)
			s, done := mustRenew(t, copyOfFile(t, copied), "", RestoreOptions{Salvage: mustSalvage(t, damaged)})
			testkit.Equal(t, "kept", done.Mail, 100)
			mustView(t, s, func(r store.Reader) error { wantQueue(t, r, "beta", ids...); return nil })
		})
	}
}

func TestMergeLimitsTheSizeOfMail(t *testing.T) {
	t.Parallel()
	pushAll, ids := pushMany("m", 200)
	copied, current := backupAndStore(t, enrolThreeHosts, inSequence(pushAll, revokeHost("gamma", late)))
	_, err := PrepareRestore(t.Context(), copied, current, RestoreOptions{Epoch: "e", At: restoreTime, MaxMailBytes: 32 << 10})
	if !errors.Is(err, store.ErrFull) || errors.Is(err, ErrReplaced) {
		t.Fatalf("got %v; want store.ErrFull, and no blame on the replaced store", err)
	}
	s, done := mustRenew(t, copied, current, RestoreOptions{WithoutMail: true})
	testkit.Equal(t, "kept, to resend and revoked", fmt.Sprint(done.Mail, done.NewerMail, done.Revocations), "0 200 1")
	mustView(t, s, func(r store.Reader) error { wantNoDedupRow(t, r, ids[0]); return nil })
}

// The replaced store started empty, so it lacks the backup's purge.
func TestMergeSkipsMailOfPurgedHosts(t *testing.T) {
	t.Parallel()
	purge := func(tx store.Tx) error { return tx.MarkPurging(key("gamma"), "acme", late) }
	copied, _ := backupAndStore(t, inSequence(enrolThreeHosts, purge), nil)
	current := unrelatedStore(t, late, inSequence(enrolThreeHosts,
		pushItem("beta", "gamma", "sent"), pushItem("gamma", "beta", "received"), pushItem("beta", "alpha", "other")))
	s, done := mustRenew(t, copied, current, RestoreOptions{})
	testkit.Equal(t, "items", done.After.Items, 1)
	mustView(t, s, func(r store.Reader) error { wantQueue(t, r, "beta", "other"); return nil })
}
