package host

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// folder returns the relay's backup folder.
func (r *testRelay) folder() *backup.Folder {
	return &backup.Folder{Dir: filepath.Join(r.Dir, "backups"), StoreDir: r.Dir, Key: r.Key.Public(), Keep: 7, Version: "test", Now: r.w.clock.Now}
}

// backup backs up the running relay to file, or to its backup folder if file is "". It
// writes a log entry, as the backup job does.
func (r *testRelay) backup(file string) backup.Manifest {
	r.w.t.Helper()
	receipt := testkit.Must(r.folder().Create(context.Background(), r.Store, file, nil))
	line := testkit.Must(json.Marshal(receipt))
	testkit.NoError(r.w.t, r.Store.Update(context.Background(), func(tx store.Tx) error {
		return tx.AppendLog(r.w.clock.Now(), "backup", line)
	}))
	return receipt
}

// restoreFile restores a backup. The relay must be stopped.
func (r *testRelay) restoreFile(file string) restore.Receipt {
	r.w.t.Helper()
	lock := testkit.Must(sqlite.AcquireLock(context.Background(), r.Dir, 0, nil))
	receipt, err := restore.File(context.Background(), file, restore.Options{
		StoreDir: r.Dir, Key: r.Key.Public(), Lock: lock, HadLock: true, Actor: "test", Version: "test", Now: r.w.clock.Now,
	})
	testkit.NoError(r.w.t, err)
	testkit.NoError(r.w.t, lock.Release())
	return receipt
}

// log returns the kinds of the relay's log entries, newest first.
func (r *testRelay) log() (ops []string) {
	r.w.t.Helper()
	testkit.NoError(r.w.t, r.Store.View(context.Background(), func(v store.Reader) error {
		lines, err := v.Log("", 0, 100)
		ops = nil
		for _, l := range lines {
			ops = append(ops, l.Op)
		}
		return err
	}))
	return ops
}

// revoke revokes h's key directly in the store.
func (r *testRelay) revoke(h *testHost) {
	r.w.t.Helper()
	r.change(func(t store.Tx) error {
		_, err := t.Revoke(h.Key(), r.w.clock.Now())
		return err
	})
}

// head returns the highest sequence number of h's queue.
func (r *testRelay) head(h *testHost) (head int64) {
	r.w.t.Helper()
	testkit.NoError(r.w.t, r.Store.View(context.Background(), func(v store.Reader) (err error) {
		head, err = v.Head(h.Key())
		return err
	}))
	return head
}

// adRecord returns h's encryption key advertisement as stored at the relay.
func (r *testRelay) adRecord(h *testHost) string {
	r.w.t.Helper()
	var ad store.EncAd
	testkit.NoError(r.w.t, r.Store.View(context.Background(), func(v store.Reader) (err error) {
		ad, err = v.EncAd(h.Key())
		return err
	}))
	return string(ad.Record)
}

// holdLast puts the last item in h's queue on hold.
func (r *testRelay) holdLast(h *testHost) {
	r.w.t.Helper()
	var seq int64
	testkit.NoError(r.w.t, r.Store.View(context.Background(), func(v store.Reader) error {
		return v.Page(h.Key(), 0, 100, func(it store.Item) bool { seq = it.Seq; return true })
	}))
	r.change(func(tx store.Tx) error { return tx.Hold(h.Key(), seq, r.w.clock.Now(), "operator", "it looks odd") })
}

// whileStopped returns the relay's held items.
func (r *testRelay) whileStopped() (list []store.HeldItem) {
	r.w.t.Helper()
	testkit.NoError(r.w.t, r.Store.View(context.Background(), func(v store.Reader) error {
		return v.Held(func(it store.HeldItem) bool { list = append(list, it); return true })
	}))
	return list
}

// openTestSession runs a relay pass in which pushes and pulls fail, so that the host only
// updates its enrolment, keys and sender list.
func (h *testHost) openTestSession() {
	h.w.t.Helper()
	h.w.relay.intercept(func(out http.ResponseWriter, in *http.Request, relay http.Handler) {
		if strings.HasPrefix(in.URL.Path, "/v2/relay/items") {
			http.Error(out, "{}", http.StatusServiceUnavailable)
			return
		}
		relay.ServeHTTP(out, in)
	})
	_ = h.relayPassOnly()
	h.w.relay.intercept(nil)
}

// messages counts the messages in the reviewer mailbox by subject, leaving out alerts.
func (h *testHost) messages() map[string]int {
	h.w.t.Helper()
	n := map[string]int{}
	for _, m := range testkit.Must(h.Inbox(context.Background(), "reviewer", "", true, 1000)) {
		if m.Kind != "alert" {
			n[m.Subject]++
		}
	}
	return n
}

// once checks that h has exactly one message with each subject, and no others.
func (h *testHost) once(t *testing.T, what string, subjects ...string) {
	t.Helper()
	got := h.messages()
	for _, s := range subjects {
		if got[s] != 1 {
			t.Errorf("%s: got %q %d times; want once", what, s, got[s])
		}
	}
	if len(got) != len(subjects) {
		t.Errorf("%s: got %v; want %q", what, got, subjects)
	}
}

func sha256Of(t *testing.T, path string) string {
	t.Helper()
	sum := sha256.Sum256(testkit.Must(os.ReadFile(path)))
	return hex.EncodeToString(sum[:])
}

func TestRestoreDrill(t *testing.T) {
	w := newWorld(t)
	alpha, beta, gamma, delta := w.host("alpha"), w.host("beta"), w.host("gamma"), w.host("delta")
	pair(alpha, beta, false)
	for _, h := range []*testHost{alpha, beta, gamma} {
		h.tick()
	}
	epoch := w.relay.Epoch()

	// Send mail, then take a backup.
	m1 := alpha.sendByRelay(beta, "m1")
	beta.tick()
	beta.tick() // sends its receipt
	alpha.tick()
	testkit.Equal(t, "m1", alpha.sentState(m1), "settled")
	m2 := alpha.sendByRelay(beta, "m2")
	testkit.Equal(t, "m2 delivered", beta.receiveSilently().Received, 1)
	m3 := alpha.sendByRelay(beta, "m3")
	file := filepath.Join(t.TempDir(), "backup.db")
	b := w.relay.backup(file)
	testkit.Equal(t, "hash", b.SHA256, sha256Of(t, file))
	testkit.Equal(t, "epoch", b.Epoch, epoch)
	testkit.Equal(t, "items", b.Items, 1)
	testkit.Equal(t, "enrolments", b.Enrolments, 3)
	testkit.Contains(t, "restore command", b.Restore, "agentmbx relay restore")
	testkit.Contains(t, "restore command", b.Restore, file)
	if _, err := w.relay.folder().Create(context.Background(), w.relay.Store, file, nil); err == nil {
		t.Error("a second backup to the same file: got nil; want a refusal")
	}

	// Make changes that the backup lacks.
	w.clock.Advance(time.Minute)
	m5 := alpha.sendByRelay(beta, "m5")
	testkit.Equal(t, "m3 and m5 delivered", beta.receiveSilently().Received, 2)
	m4 := alpha.sendByRelay(beta, "m4")
	w.relay.revoke(gamma)
	pair(beta, delta, false)
	beta.openTestSession() // publishes its sender list without pulling
	head := w.relay.head(beta)

	// A restore cannot take the lock while the relay runs.
	if _, err := sqlite.AcquireLock(context.Background(), w.relay.Dir, 0, nil); err == nil {
		t.Error("the lock of a running relay: got nil; want it held")
	}
	w.relay.Stop()

	// The restore changes the epoch and preserves m4, the revocation and the sender list.
	r := w.relay.restoreFile(file)
	if r.From != epoch || r.To == epoch || r.To == "" {
		t.Errorf("got epochs %q to %q; want %q and a new one", r.From, r.To, epoch)
	}
	want := sqlite.MergeResult{Revocations: 1, SenderLists: 1, SeqFloors: 1, Mail: 1}
	got := r.Carried
	got.After, got.LogLines = want.After, 0
	if !reflect.DeepEqual(got, want) {
		t.Errorf("carried: got %+v; want %+v", got, want)
	}
	testkit.Equal(t, "rollback copy", r.RollbackSHA, sha256Of(t, r.Rollback))

	// The restarted relay enforces both.
	w.relay.Start()
	testkit.Equal(t, "epoch", w.relay.Epoch(), r.To)
	testkit.Equal(t, "gamma", w.relay.live(gamma.Key()), false)
	testkit.Equal(t, "gamma's pass", gamma.relayPassOnly().State, hostdb.RelayEnrolFailed)
	if _, named := w.relay.accepts(beta, delta); !named {
		t.Error("delta is not in beta's list")
	}
	testkit.Equal(t, "queue of beta", w.relay.queued(beta), 2)

	// Alpha pushes its unconfirmed mail again.
	alpha.relayPassOnly() // notices the epoch
	for _, m := range []string{m2, m3, m4, m5} {
		testkit.Equal(t, "row", alpha.sentState(m), "repush")
	}
	testkit.Equal(t, "m1", alpha.sentState(m1), "settled")
	push := alpha.relayPassOnly()
	testkit.Equal(t, "accepted", push.Accepted, 4)
	testkit.Equal(t, "rejected", push.Rejected, 0)
	if now := w.relay.head(beta); now <= head {
		t.Errorf("got a head of %d; want it above %d", now, head)
	}

	// Beta has each message exactly once.
	beta.relayPassOnly()
	beta.once(t, "after the restore", "m1", "m2", "m3", "m4", "m5")
	testkit.Equal(t, "queue of beta", w.relay.queued(beta), 0)

	// Beta's receipts settle the mail.
	beta.tick()
	alpha.tick()
	for _, m := range []string{m3, m4, m5} {
		testkit.Equal(t, "row", alpha.sentState(m), "settled")
	}
	testkit.Equal(t, "m2", alpha.sentState(m2), "settled")

	// The log records both the backup and the restore.
	testkit.Equal(t, "log", strings.Join(w.relay.log()[:2], " "), "restore backup")

	// Undo the restore by restoring the rollback copy.
	between := w.relay.Epoch()
	w.relay.Stop()
	rollback := w.relay.restoreFile(r.Rollback)
	testkit.Equal(t, "from", rollback.From, between)
	testkit.Equal(t, "revocations", rollback.Carried.Revocations, 0)
	w.relay.Start()
	alpha.relayPassOnly()
	alpha.send(beta, "m6")
	alpha.lanFailedTwice()
	testkit.Equal(t, "m6 accepted", alpha.relayPassOnly().Accepted, 1)
	beta.relayPassOnly()
	beta.once(t, "after the rollback", "m1", "m2", "m3", "m4", "m5", "m6")
	testkit.Equal(t, "gamma", w.relay.live(gamma.Key()), false)
	testkit.Equal(t, "log", strings.Join(w.relay.log()[:3], " "), "restore restore backup")
}

func TestRestoreAndEncAds(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.tick()
	alpha.sendByRelay(beta, "m1")
	b := w.relay.backup("")
	alpha.sendByRelay(beta, "m2")
	testkit.Equal(t, "delivered", beta.receiveSilently().Received, 2)
	w.clock.Advance(time.Minute)
	first := w.relay.adRecord(beta)
	key := beta.Key()
	w.relay.sql("DELETE FROM enc_ad_records WHERE host_pubkey = x'" + hexOf(key[:]) + "'")
	beta.relayPassOnly() // finds its advertisement missing and publishes another
	second := w.relay.adRecord(beta)
	if second == first || second == "" {
		t.Fatalf("got %q; want another ad than %q", second, first)
	}
	alpha.sendByRelay(beta, "m3")

	w.relay.Stop()
	r := w.relay.restoreFile(b.File)
	testkit.Equal(t, "carried", r.Carried.EncAdRecords, 1)
	w.relay.Start()
	testkit.Equal(t, "the restored relay's ad", w.relay.adRecord(beta), second)

	alpha.relayPassOnly() // notices the epoch
	push := alpha.relayPassOnly()
	testkit.Equal(t, "accepted", push.Accepted, 3)
	testkit.Equal(t, "rejected", push.Rejected, 0)
	beta.relayPassOnly()
	beta.once(t, "after the restore", "m1", "m2", "m3")
	beta.tick()
	alpha.tick()
	testkit.Equal(t, "outbox", alpha.outbox(), 0)
}

// A restore preserves revocations, key rotations and holds made after the backup, and every
// message arrives exactly once. The same is true after the restore is rolled back.
func TestRecoveryStory(t *testing.T) {
	w := newWorld(t)
	alpha, beta, gamma, delta := w.host("alpha"), w.host("beta"), w.host("gamma"), w.host("delta")
	pair(alpha, beta, false)
	pair(alpha, gamma, false)
	for _, h := range []*testHost{alpha, beta, gamma} {
		h.tick()
	}
	alpha.sendByRelay(beta, "delivered before")
	beta.receiveSilently()
	alpha.sendByRelay(beta, "queued in the backup")
	alpha.sendByRelay(beta, "to be held")
	b := w.relay.backup("")

	// After the backup, an item is held, more mail is sent and gamma is revoked. Beta
	// rotates its key and publishes a new sender list and advertisement.
	w.clock.Advance(time.Minute)
	w.relay.holdLast(beta)
	alpha.sendByRelay(beta, "delivered after")
	testkit.Equal(t, "received", beta.receiveSilently().Received, 2)
	alpha.sendByRelay(beta, "queued after")
	old := beta.Key()
	testkit.Must(beta.RotateKey(context.Background()))
	pair(beta, delta, false)
	beta.openTestSession() // sends the new key and sender list to the relay
	results, err := alpha.Rotate(context.Background(), beta.records())
	testkit.NoError(t, err)
	testkit.EqualSlices(t, "the LAN record", results, []string{"rotated"})
	first, key := w.relay.adRecord(beta), beta.Key()
	w.relay.sql("DELETE FROM enc_ad_records WHERE host_pubkey = x'" + hexOf(key[:]) + "'")
	w.clock.Advance(time.Second)
	beta.openTestSession()
	second := w.relay.adRecord(beta)
	if first == "" || second == "" || first == second {
		t.Fatalf("got ads %q and %q; want two", first, second)
	}
	w.relay.revoke(gamma)

	wantState := func(when string) {
		t.Helper()
		testkit.Equal(t, when+": the old key", w.relay.live(old), false)
		testkit.Equal(t, when+": the new key", w.relay.live(beta.Key()), true)
		testkit.Equal(t, when+": gamma", w.relay.live(gamma.Key()), false)
		testkit.Equal(t, when+": gamma's pass", gamma.relayPassOnly().State, hostdb.RelayEnrolFailed)
		if _, named := w.relay.accepts(beta, delta); !named {
			t.Errorf("%s: delta is not in beta's list", when)
		}
		testkit.Equal(t, when+": beta's ad", w.relay.adRecord(beta), second)
		aside := w.relay.whileStopped()
		if len(aside) != 1 || aside[0].Target != beta.Key() || aside[0].Actor != "operator" {
			t.Errorf("%s: got %v held; want the one item, for beta's new key", when, aside)
		}
	}
	w.relay.Stop()
	r := w.relay.restoreFile(b.File)
	testkit.Equal(t, "rotations", r.Carried.Rotations, 1)
	testkit.Equal(t, "revocations", r.Carried.Revocations, 1)
	testkit.Equal(t, "held", r.Carried.Held, 1)
	testkit.Equal(t, "lists", r.Carried.SenderLists, 1)
	testkit.Equal(t, "ads", r.Carried.EncAdRecords, 1)
	w.relay.Start()
	wantState("restored")
	for range 3 {
		alpha.tick()
		beta.tick()
	}
	all := []string{"delivered before", "queued in the backup", "delivered after", "queued after"}
	beta.once(t, "restored", all...)
	testkit.Equal(t, "queue", w.relay.queued(beta), 1) // the held item counts against the quota
	wantState("at rest")

	w.relay.Stop()
	w.relay.restoreFile(r.Rollback)
	w.relay.Start()
	wantState("rolled back")
	alpha.send(beta, "after the rollback")
	alpha.lanFailedTwice()
	for range 3 {
		alpha.tick()
		beta.tick()
	}
	beta.once(t, "rolled back", append(all, "after the rollback")...)
	wantState("at rest again")
}

// Mail that is newer than the backup needs its sender only if the store is lost.
func TestNewerMailAfterARestore(t *testing.T) {
	for name, tt := range map[string]struct {
		loseStore     bool
		withoutSender []string
	}{
		"readable store": {false, []string{"older", "newer"}},
		"lost store":     {true, []string{"older"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			alpha, beta := w.enrolledPair()
			alpha.sendByRelay(beta, "older")
			b := w.relay.backup("")
			newer := alpha.sendByRelay(beta, "newer")

			w.relay.Stop()
			if tt.loseStore {
				w.relay.Dir = t.TempDir()
			}
			w.relay.restoreFile(b.File)
			w.relay.Start()
			runRounds(beta)
			beta.once(t, "while the sender is away", tt.withoutSender...)

			runRounds(alpha, beta)
			beta.once(t, "after the sender is back", "older", "newer")
			testkit.Equal(t, "the newer message", alpha.sentState(newer), "settled")
		})
	}
}

// If a restored store lacks a rotation, the host sends it again. The old key's enrolment
// ends, and its queue moves to the new key.
func TestRotationIsSentAgainAfterALostStore(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	alpha.sendByRelay(beta, "before")
	b := w.relay.backup("")
	old := beta.Key()
	testkit.Must(beta.RotateKey(context.Background()))
	testkit.Must(beta.RotateKey(context.Background())) // a chain of two rotations
	beta.openTestSession()
	testkit.Equal(t, "the old key", w.relay.live(old), false)

	w.relay.Stop()
	testkit.NoError(t, os.Remove(filepath.Join(w.relay.Dir, sqlite.FileName)))
	w.relay.restoreFile(b.File)
	w.relay.Start()
	testkit.Equal(t, "the old key in the restored store", w.relay.live(old), true)
	beta.tick()
	testkit.Equal(t, "the old key", w.relay.live(old), false)
	testkit.Equal(t, "the new key", w.relay.live(beta.Key()), true)
	beta.tick()
	beta.once(t, "after the restore", "before")
	testkit.Equal(t, "queue", w.relay.queued(beta), 0)
	testkit.Equal(t, "rotations refused", beta.auditCount("relay.rotation_refused"), 0)
}
