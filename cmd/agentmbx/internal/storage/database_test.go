package storage

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (r *fixtureRelay) restore(file string, o restore.Options) (receipt restore.Receipt, err error) {
	err = Restore(r.t.Context(), silent, r.s, file, o, func(got restore.Receipt) error { receipt = got; return nil })
	return receipt, err
}

//test:slow
func TestRestoreIntoDatabase(t *testing.T) {
	r := newFixtureRelay(t)
	r.migrate(ToPostgres)
	var host wire.PublicKey
	r.editDatabase(func(tx store.Tx) error {
		list, err := tx.LiveByName("alpha", 1)
		if err == nil {
			host = list[0].Key
			_, err = tx.Revoke(host, time.Now())
		}
		return err
	})
	before, files := r.info(), r.files()

	r.setReplica(time.Hour)
	_, err := r.restore(r.backup(), restore.Options{Force: true})
	r.wantError(err, cmdutil.CodeRefused, "RELAY_RUNNING")
	r.setReplica(-time.Hour)
	_, err = r.restore(r.path("agentmbx.yaml"), restore.Options{})
	r.wantError(err, cmdutil.CodeUnhealthy, "not a good backup")
	preview, err := r.restore(r.backup(), restore.Options{DryRun: true})
	if err != nil || preview.Carried.Revocations != 1 || r.info() != before || !maps.Equal(r.files(), files) {
		t.Errorf("dry run: got %+v, %v; want one revocation and no change", preview, err)
	}

	receipt, err := r.restore(r.backup(), restore.Options{})
	testkit.NoError(r.t, err)
	if epoch := r.info().Epoch; epoch != receipt.To || epoch == before.Epoch || receipt.From != before.Epoch {
		t.Errorf("got epoch %s and %+v; want a new one after %s", epoch, receipt, before.Epoch)
	}
	r.editDatabase(func(tx store.Tx) error {
		e, err := tx.Enrolment(host)
		if e.Live() {
			t.Error("the restore admitted a revoked host")
		}
		return err
	})
	if filepath.Dir(receipt.Rollback) != r.path("rollback") || strings.Contains(receipt.Undo, scratchFolder) {
		t.Errorf("got rollback copy %s and command %q", receipt.Rollback, receipt.Undo)
	}
	if undone, err := r.restore(receipt.Rollback, restore.Options{}); err != nil || undone.BackupEpoch != before.Epoch {
		t.Errorf("restore the rollback copy: got %+v, %v", undone, err)
	}
}

//test:slow
func TestRestoreIntoDatabaseKeepsNewerMail(t *testing.T) {
	r := newFixtureRelay(t)
	r.migrate(ToPostgres)
	target, sender := storetest.Key("new target"), storetest.Key("new sender")
	ids := []string{"one", "two", "three"}
	for _, id := range ids {
		r.editDatabase(func(tx store.Tx) error {
			_, err := tx.Insert(storetest.Mail(target, sender, id, 100))
			return err
		})
	}
	for _, o := range []restore.Options{{DryRun: true}, {}} {
		receipt, err := r.restore(r.backup(), o)
		testkit.NoError(t, err)
		testkit.Equal(t, "kept", receipt.Carried.Mail, 3)
		testkit.Equal(t, "to resend", receipt.NewerMail, 0)
		testkit.Equal(t, "restored", r.info().Epoch == receipt.To, !o.DryRun)
	}
	var queued []string
	r.editDatabase(func(tx store.Tx) error {
		for _, id := range ids {
			if _, err := tx.Dedup(sender, id, target); err != nil {
				t.Errorf("the dedup row of %s: %v", id, err)
			}
		}
		return tx.Page(target, 0, 10, func(it store.Item) bool { queued = append(queued, it.ID); return true })
	})
	testkit.EqualSlices(t, "the queue", queued, ids)
}

//test:slow
func TestConcurrentStartsRestoreOnce(t *testing.T) {
	r := newFixtureRelay(t)
	shared := t.TempDir()
	startAll := func() (restores int) {
		var all sync.WaitGroup
		for _, dir := range []string{shared, shared, t.TempDir()} {
			all.Go(func() {
				var create bool
				err := outlastLock(func() (err error) { create, err = r.start(dir); return err })
				if create || err != nil {
					t.Errorf("got %v, %v; want a store", create, err)
				}
			})
		}
		all.Wait()
		r.editDatabase(func(tx store.Tx) error {
			log, err := tx.Log("restore", 0, 10)
			restores = len(log)
			return err
		})
		return restores
	}
	r.s.RestoreFrom = r.backup()
	if n := startAll(); n != 1 {
		t.Errorf("got %d restores into an empty database; want 1", n)
	}
	r.setReplica(time.Hour)
	if n := startAll(); n != 1 {
		t.Errorf("got %d restores after starts beside a live replica; want 1", n)
	}
	r.s.RestoreFrom = filepath.Join(t.TempDir(), "another.db")
	testkit.NoError(r.t, copyFile(r.backup(), r.s.RestoreFrom))
	_, err := r.start(shared)
	r.wantError(err, cmdutil.CodeRefused, "RELAY_RUNNING")
	r.setReplica(-time.Hour)
	if n := startAll(); n != 2 {
		t.Errorf("got %d restores after starts with another file; want 2", n)
	}
}

func TestStartRefusesToReplaceALostDatabase(t *testing.T) {
	r := newFixtureRelay(t)
	r.s.BackupDir = r.path("backups")
	_, err := r.start(t.TempDir())
	r.wantError(err, cmdutil.CodeRefused, "no store in the PostgreSQL database")
	r.s.Platform.Init = true
	if create, err := r.start(t.TempDir()); !create || err != nil || r.hasDatabase() {
		t.Errorf("with MBX_RELAY_INIT: got %v, %v; want permission to create a store", create, err)
	}
}

//test:slow
func TestRekeyDatabase(t *testing.T) {
	r := newFixtureRelay(t)
	r.migrate(ToPostgres)
	before := r.info()
	rekey := func() (RekeyResult, error) {
		return Rekey(t.Context(), silent, r.s, RekeyOptions{Confirm: func(string) error { return nil }})
	}
	for _, r.s.Key = range []string{"", r.key.Seed()} {
		_, err := rekey()
		r.wantError(err, cmdutil.CodeUsage, "agentmbx relay keygen")
	}
	next, err := wire.GenerateKey()
	testkit.NoError(r.t, err)
	r.s.Key = next.Seed()
	plan, err := Rekey(t.Context(), silent, r.s, RekeyOptions{DryRun: true, Confirm: func(string) error { return nil }})
	if now := r.info(); err != nil || plan.To != next.Public().Fingerprint() || now.RelayKey != before.RelayKey || now.Epoch != before.Epoch {
		t.Fatalf("dry run: got %+v, %v and %+v; want a plan and no change", plan, err, now)
	}
	r.setReplica(time.Hour)
	_, err = rekey()
	r.wantError(err, cmdutil.CodeRefused, "RELAY_RUNNING")
	r.setReplica(-time.Hour)
	_, err = r.restore(r.backup(), restore.Options{})
	r.wantError(err, cmdutil.CodeRefused, "another relay key")

	result, err := rekey()
	testkit.NoError(r.t, err)
	if in := r.info(); in.RelayKey != next.Public() || in.Epoch != result.Epoch || in.Epoch == before.Epoch || result.Confirm == "" {
		t.Errorf("got %+v and %+v; want the new key and a new epoch", in, result)
	}
	if former, err := Locate(r.s).FormerKeys(t.Context(), next.Public()); !slices.Equal(former, []string{r.key.Public().Fingerprint()}) {
		t.Errorf("got former keys %v, %v", former, err)
	}
	if _, err := os.Stat(r.path(scratchFolder)); !isMissing(err) {
		t.Errorf("the scratch folder: got %v; want it removed", err)
	}
	if _, err := r.restore(r.backup(), restore.Options{}); err != nil || r.info().RelayKey != next.Public() {
		t.Errorf("restore a backup from before the rekey: got %v and %+v", err, r.info())
	}
}

// A replica that froze with the write lock of a restore would stall all others.
func TestStartAfterARestoreTakesNoLock(t *testing.T) {
	r := newFixtureRelay(t)
	r.s.RestoreFrom = r.backup()
	_, err := r.start(t.TempDir())
	testkit.NoError(r.t, err)
	r.execSQL("DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET default_transaction_read_only = on', current_database()); END $$")
	if create, err := r.start(t.TempDir()); create || err != nil {
		t.Errorf("got %v, %v; want a start that only reads", create, err)
	}
}

// Such a restore would not merge the revocations of the relay's real store.
//
//test:slow
func TestRestoreRefusesTheUnusedBackend(t *testing.T) {
	r := newFixtureRelay(t)
	withoutURL := *r
	withoutURL.s.DatabaseURL = ""
	refused := func(r *fixtureRelay, text string) {
		t.Helper()
		_, err := r.restore(r.backup(), restore.Options{})
		r.wantError(err, cmdutil.CodeRefused, text)
		_, err = r.restore(r.backup(), restore.Options{Force: true, DryRun: true})
		testkit.NoError(r.t, err)
	}
	refused(r, "migrate --to postgres")
	r.migrate(ToPostgres)
	refused(&withoutURL, "was migrated to PostgreSQL")
	r.migrate(ToSQLite)
	_, err := withoutURL.restore(r.backup(), restore.Options{DryRun: true})
	testkit.NoError(r.t, err)
	elsewhere := r.s
	elsewhere.StoreDir, elsewhere.Key = t.TempDir(), r.key.Seed()
	r.wantError(Restore(t.Context(), silent, elsewhere, r.backup(), restore.Options{}, func(restore.Receipt) error { return nil }), cmdutil.CodeRefused, "was migrated to SQLite")
}
