package sqlite

import (
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// rotatedTimes rotates a host to the keys name1, name2 and so on.
func rotatedTimes(name string, n int) storeChange {
	steps := []storeChange{rotateKey(name, name+"1", late)}
	for i := 1; i < n; i++ {
		steps = append(steps, rotateKey(fmt.Sprint(name, i), fmt.Sprint(name, i+1), late))
	}
	return inSequence(steps...)
}

// publishRotations publishes links from the keys prefix0, prefix1 and so on.
func publishRotations(host, prefix string, n int) storeChange {
	var links []store.Rotation
	for i := range n {
		links = append(links, store.Rotation{Old: key(fmt.Sprint(prefix, i)), New: key(host), Record: []byte("{}"), At: early})
	}
	return func(tx store.Tx) error { return tx.PublishRotations(key(host), links) }
}

func ackedAll(target string) storeChange {
	return func(tx store.Tx) error {
		head, err := tx.Head(key(target))
		_, err2 := tx.AckThrough(key(target), head)
		return errors.Join(err, err2)
	}
}

func wantCount(t *testing.T, s *Store, from string, want int64) {
	t.Helper()
	mustView(t, s, func(r store.Reader) error {
		return r.(tables.Reader).Conn.Query(func(r tables.Row) error {
			if r.Int(0) != want {
				return fmt.Errorf("%s: got %d rows; want %d", from, r.Int(0), want)
			}
			return nil
		}, "SELECT count(*) FROM "+from)
	})
}

func wantAcked(t *testing.T, r store.Reader, target, sender, id string, want bool) {
	t.Helper()
	got, err := r.WasAcked(store.DedupKey{Sender: key(sender), ItemID: id, Target: key(target)})
	if err != nil || got != want {
		t.Errorf("WasAcked(%s): got %v, %v; want %v", id, got, err, want)
	}
}

func TestPublishedRotationsAreBoundedPerHost(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(t.TempDir()))
	applyChanges(t, s, enrolThreeHosts, publishRotations("alpha", "a", 600), publishRotations("alpha", "a", 600))
	wantCount(t, s, "published_rotations", 600)
	applyChanges(t, s, rotatedTimes("alpha", 2), publishRotations("alpha2", "b", 600), publishRotations("beta", "c", 10))
	wantCount(t, s, "published_rotations", 1010)
	applyChanges(t, s, rotateKey("beta", "alpha2", late))
	wantCount(t, s, "published_rotations", 1000)
	wantCount(t, s, "former_keys WHERE sent", 0)
}

func TestSchema6GainsLineagesAndDiscards(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(t.TempDir()))
	applyChanges(t, s, enrolThreeHosts, pushItem("beta", "alpha", "discarded"), pushItem("beta", "alpha", "acked"), discard("beta", "alpha", "discarded"),
		ackedAll("beta"), pushItem("beta", "alpha", "queued"), rotatedTimes("alpha", 300), rotatedTimes("beta", 40))
	s = upgradedFrom(t, s, 6)
	wantCount(t, s, "lineages", 2)
	wantCount(t, s, "former_keys WHERE sent", 1)
	mustView(t, s, func(r store.Reader) error {
		for _, id := range []string{"discarded", "acked", "queued"} {
			wantAcked(t, r, "beta40", "alpha300", id, id == "acked")
		}
		current, err := r.CurrentKey(key("alpha"))
		u, err2 := r.FormerShareUsage(key("beta40"), current)
		if current != key("alpha300") || u != (store.Usage{Items: 1, Bytes: 300}) {
			t.Errorf("got key %v with share %+v; want the last key with the queued item", current, u)
		}
		return errors.Join(err, err2)
	})
}

func TestRestoreKeepsRotationRecords(t *testing.T) {
	t.Parallel()
	copied, current := backupAndStore(t, inSequence(enrolThreeHosts, publishRotations("alpha", "before", 2), pushItem("alpha", "beta", "m")),
		inSequence(discard("alpha", "beta", "m"), rotatedTimes("alpha", 20), enrolHost("newcomer"), rotatedTimes("newcomer", 20),
			publishRotations("newcomer20", "after", 3), revokeHost("newcomer20", late)))
	s, _ := mustRenew(t, copied, current, RestoreOptions{})
	wantCount(t, s, "published_rotations", 5)
	mustView(t, s, func(r store.Reader) error {
		wantQueue(t, r, "alpha20")
		for _, name := range []string{"alpha", "newcomer"} {
			for i, old := 1, name; i <= 20; i++ {
				next := fmt.Sprint(name, i)
				if got, err := r.RecordedRotation(key(old)); err != nil || string(got.Record) != "rotation "+old+next {
					t.Errorf("rotation of %s: got %q, %v; want the one to %s", old, got.Record, err, next)
				}
				wantLive(t, r, old, false)
				old = next
			}
		}
		return nil
	})
}

func TestRestoreAfterRedelivery(t *testing.T) {
	t.Parallel()
	redelivered := func(id string) storeChange {
		return func(tx store.Tx) error {
			it := storetest.Mail(key("beta"), key("alpha"), id, 200)
			it.AcceptedAt = late
			err := tx.ForgetAcked(store.DedupKey{Sender: it.Sender, ItemID: id, Target: it.Target})
			return errors.Join(err, push(tx, it))
		}
	}
	copied, current := backupAndStore(t, inSequence(enrolThreeHosts, pushItem("beta", "alpha", "held"), pushItem("beta", "alpha", "queued"), ackedAll("beta")),
		inSequence(redelivered("held"), redelivered("queued"), holdItem("beta", "held", late, "ops")))
	s, done := mustRenew(t, copied, current, RestoreOptions{})
	if done.Mail != 1 {
		t.Errorf("newer mail: got %d; want 1", done.Mail)
	}
	mustView(t, s, func(r store.Reader) error {
		wantHeld(t, r, "held beta ops")
		wantAcked(t, r, "beta", "alpha", "held", false)
		wantAcked(t, r, "beta", "alpha", "queued", false)
		wantQueue(t, r, "beta", "queued")
		return nil
	})
}

// An operator may restore a file that someone has edited.
func TestRestoreRevokesAFormerKeyThatTheBackupRevives(t *testing.T) {
	t.Parallel()
	copied, current := backupAndStore(t, inSequence(enrolThreeHosts, rotatedTimes("alpha", 1)), revokeHost("alpha1", late))
	alpha := key("alpha")
	db := testkit.Must(sql.Open("sqlite", "file:"+copied))
	_, err := db.Exec(`UPDATE enrolments SET revoked_at = NULL, host_name = 'revived' WHERE host_pubkey = ?;
		UPDATE totals SET value = value + 1 WHERE name = 'enrolments'`, alpha[:])
	testkit.NoError(t, err, db.Close())
	s, _ := mustRenew(t, copied, current, RestoreOptions{})
	mustView(t, s, func(r store.Reader) error {
		wantLive(t, r, "alpha", false)
		wantLive(t, r, "alpha1", false)
		return nil
	})
}
