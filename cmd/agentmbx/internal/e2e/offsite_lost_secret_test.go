package e2e

//test:file bucket

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// useNewKey configures a new relay key, and returns the old one's fingerprint.
func (r *bucketRelay) useNewKey() (old string) {
	key, err := wire.GenerateKey()
	if err != nil {
		r.t.Fatal(err)
	}
	old, r.key, r.env = r.key.Fingerprint(), key.Public(), append(r.env, "MBX_RELAY_KEY="+key.Seed())
	return old
}

// install decrypts and decompresses a backup from the bucket straight to relay.db, bypassing the restore.
func (r *bucketRelay) install(object string) {
	r.t.Helper()
	plain, err := age.Decrypt(bytes.NewReader(r.bucket.Get(object)), r.identity)
	if err != nil {
		r.t.Fatal(err)
	}
	decompressor := testkit.Must(zstd.NewReader(plain))
	defer decompressor.Close()
	db, err := io.ReadAll(decompressor)
	if err == nil {
		err = os.MkdirAll(r.dir, 0o700)
	}
	if err != nil {
		r.t.Fatal(err)
	}
	writeFile(r.t, filepath.Join(r.dir, "relay.db"), string(db))
}

// onBothBackends runs test with an SQLite relay and a PostgreSQL relay. Calling lose
// discards the relay's folder and store.
func onBothBackends(t *testing.T, test func(t *testing.T, r *bucketRelay, lose func())) {
	t.Parallel()
	t.Run("sqlite", func(t *testing.T) {
		r := newBucketRelay(t)
		test(t, r, r.loseVolume)
	})
	t.Run("postgres", func(t *testing.T) {
		r := newBucketRelay(t, "MBX_RELAY_DATABASE_URL="+pgtest.URL(t))
		test(t, r, func() {
			r.loseVolume()
			r.env = append(r.env, "MBX_RELAY_DATABASE_URL="+pgtest.URL(t))
		})
	})
}

func TestLostKeyAndStoreAreRecoveredFromTheBucket(t *testing.T) {
	onBothBackends(t, func(t *testing.T, r *bucketRelay, lose func()) {
		r.serveHosts()
		r.push()
		r.backup()
		m, _ := r.backup()
		r.revoke("alpha")
		r.awaitRecord()
		lose()
		old := r.useNewKey()
		folder := bucketURL + "/" + old
		r.runWith([]string{"MBX_RELAY_KEY="}, "backups").want(t, 0, folder)
		r.run("rekey", "--confirm", old).want(t, 4, "agentmbx relay restore")
		r.run("restore", folder).want(t, 3, "--key-lost")
		for _, env := range []string{"MBX_RELAY_RESTORE_FROM=", "MBX_RELAY_RESTORE_FROM=" + m.Offsite} {
			refused := r.runWith([]string{env}, "serve")
			refused.want(t, 3, " --key-lost")
			wantSubstrings(t, refused.errw, "agentmbx relay restore "+folder)
			if strings.Contains(refused.errw, "key-mismatch") {
				t.Errorf("a start without a store logged a key mismatch:\n%s", refused.errw)
			}
		}

		restored := r.run("restore", folder, "--key-lost")
		restored.want(t, 0, "keeps the lost relay key "+old)
		restored.want(t, 0, "agentmbx relay rekey --store-dir")
		wantSubstrings(t, restored.out, "1 revocation,", "unknown: senders resend")
		if !strings.HasSuffix(t.Name(), "postgres") {
			r.runWith([]string{"MBX_RELAY_KEY="}, "serve").want(t, 3, "agentmbx relay rekey")
		}
		if did := decode[storage.RekeyResult](t, r.run("rekey", "--confirm", old, "--json")); len(did.Warnings) > 0 {
			t.Errorf("got the warnings %q; want none", did.Warnings)
		}
		r.run("rekey", "--confirm", old).want(t, 2, "the store already has the key in MBX_RELAY_KEY")
		r.serve()
		r.wantKeptOut(r.alpha)
		wantPull(t, r.beta, r.process, 1)
	})
}

// rollBackARevocation leaves a stopped relay whose store lacks the bucket's revocation of alpha.
func rollBackARevocation(t *testing.T, r *bucketRelay, lose func()) {
	t.Helper()
	r.serveHosts()
	r.push()
	m, object := r.backup()
	r.revoke("alpha")
	r.awaitRecord()
	lose()
	if strings.HasSuffix(t.Name(), "sqlite") {
		r.install(object)
	} else { // restore with no bucket configured
		file := filepath.Join(t.TempDir(), filepath.Base(m.File))
		writeFile(t, file, string(r.bucket.Get(object)))
		r.runWith([]string{"MBX_BACKUP_URL="}, "restore", file).want(t, 0, "")
	}
}

func TestRekeyMergesMissingRevocations(t *testing.T) {
	onBothBackends(t, func(t *testing.T, r *bucketRelay, lose func()) {
		rollBackARevocation(t, r, lose)
		old := r.useNewKey()
		for env, cause := range map[string]string{
			"MBX_BACKUP_AGE_IDENTITY=":                           "MBX_BACKUP_AGE_IDENTITY",
			"MBX_BACKUP_AGE_IDENTITY=" + newIdentity(t).String(): "another age identity",
			"AWS_ACCESS_KEY_ID=mistyped":                         "InvalidAccessKeyId",
			"AWS_SECRET_ACCESS_KEY=":                             "credentials",
			"MBX_BACKUP_URL=":                                    "MBX_BACKUP_URL is not set",
		} {
			r.runWith([]string{env}, "rekey", "--confirm", old).want(t, 3, cause)
			r.runWith([]string{env}, "rekey", "--dry-run").want(t, 3, ", or add --force")
		}

		folder := bucketURL + "/" + old
		r.run("rekey", "--dry-run").want(t, 0, "would warn: the bucket has decisions that this store lacks")
		identity := filepath.Join(t.TempDir(), "backup.key")
		writeFile(t, identity, r.identity.String())
		got := r.runWith([]string{"MBX_BACKUP_AGE_IDENTITY="}, "rekey", "--confirm", old, "--identity", identity)
		got.want(t, 0, "that this store lacks")
		wantSubstrings(t, got.out, "agentmbx relay restore "+folder)
		r.serve()
		r.wantKeptOut(r.alpha)
		r.Stop()
		r.run("restore", folder).want(t, 0, "")
		r.serve()
		r.wantKeptOut(r.alpha)
		wantPull(t, r.beta, r.process, 1)
	})
}

func TestForcedRekeyWarnsOfAnUnreadableRecord(t *testing.T) {
	onBothBackends(t, func(t *testing.T, r *bucketRelay, lose func()) {
		rollBackARevocation(t, r, lose)
		old := r.useNewKey()
		folder := bucketURL + "/" + old
		mistyped := []string{"AWS_ACCESS_KEY_ID=mistyped"}
		r.runWith(mistyped, "rekey", "--dry-run", "--force").want(t, 0, "would warn: cannot read the revocations in the bucket")
		r.runWith([]string{"MBX_BACKUP_URL="}, "rekey", "--dry-run", "--force").want(t, 0, "would warn: this store has used a bucket")
		got := r.runWith(mistyped, "rekey", "--confirm", old, "--force")
		got.want(t, 0, "InvalidAccessKeyId")
		wantSubstrings(t, got.out, "cannot read the revocations in the bucket", "agentmbx relay restore "+folder)
		r.run("restore", folder).want(t, 0, "1 revocation,")
		r.serve()
		r.wantKeptOut(r.alpha)
	})
}

func TestRekeyNeedsNoBucketThatWasDismissed(t *testing.T) {
	onBothBackends(t, func(t *testing.T, r *bucketRelay, _ func()) {
		r.serveHosts()
		r.backup()
		r.Stop()
		r.env = append(r.env, "MBX_BACKUP_URL=", "MBX_RELAY_RESTORE_IF_EMPTY=")
		r.serve()
		r.run("admin", "conditions", "acknowledge", "bucket-unset", "--yes").want(t, 0, "")
		r.Stop()
		old := r.useNewKey()
		if did := decode[storage.RekeyResult](t, r.run("rekey", "--confirm", old, "--json")); len(did.Warnings) > 0 {
			t.Errorf("got the warnings %q; want none", did.Warnings)
		}
	})
}

func TestStartWithoutASecretNamesAWayOut(t *testing.T) {
	const wayOut = "unset MBX_RELAY_RESTORE_IF_EMPTY and set MBX_RELAY_INIT=true"
	r := newBucketRelay(t)
	r.serveHosts()
	r.revoke("alpha")
	r.awaitRecord()
	r.loseVolume()
	id := newIdentity(t)
	lost := []string{"MBX_BACKUP_AGE_IDENTITY=" + id.String(), "MBX_BACKUP_AGE_RECIPIENT=" + id.Recipient().String(), "MBX_RELAY_INIT=true"}
	r.runWith(lost, "serve").want(t, 1, wayOut) // the bucket has a revocation record but no backup
	r.serve()
	r.awaitBackup()
	m, _ := r.backup()
	r.loseVolume()
	for _, c := range []struct {
		env  string
		code int
		says string
	}{
		{strings.Join(lost, " "), 5, wayOut},
		{"MBX_BACKUP_AGE_IDENTITY=", 2, wayOut},
		{"MBX_BACKUP_AGE_IDENTITY= MBX_RELAY_RESTORE_FROM=" + m.Offsite, 2, "unset MBX_RELAY_RESTORE_IF_EMPTY and MBX_RELAY_RESTORE_FROM and set"},
		{"MBX_RELAY_KEY=", 3, "the relay key is missing"},
		{"MBX_RELAY_KEY= MBX_RELAY_RESTORE_IF_EMPTY=false", 3, "--key-lost"},
	} {
		r.runWith(strings.Fields(c.env), "serve").want(t, c.code, c.says)
		r.wantNoStore()
	}

	// The new store can itself be recovered from the bucket.
	original := r.env
	r.env = append(r.env, lost...)
	r.serveHosts("MBX_RELAY_RESTORE_IF_EMPTY=")
	r.push()
	r.backup()
	r.awaitRecord()
	r.loseVolume()
	r.serve("MBX_RELAY_INIT=")
	wantPull(t, r.beta, r.process, 1)
	r.awaitBackup()
	r.run("backups").want(t, 0, "number their backups separately")
	r.loseVolume()

	// Without the relay key there is nothing to restore, so MBX_RELAY_INIT is enough.
	r.env = original
	r.serve("MBX_RELAY_KEY=", "MBX_RELAY_INIT=true")
}
