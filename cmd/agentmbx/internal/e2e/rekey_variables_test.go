package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// setNewKey changes MBX_RELAY_KEY, and returns the variable that makes a start accept that.
func (r *bucketRelay) setNewKey() (rekeyFrom string) {
	rekeyFrom = "MBX_RELAY_REKEY_FROM=" + r.key.Fingerprint()
	key := newRelayKey(r.t)
	r.key, r.env = key.Public(), append(r.env, "MBX_RELAY_KEY="+key.Seed())
	return rekeyFrom
}

// wantRekeyed requires the new key, this many items for beta, and alpha's revocation.
func (r *bucketRelay) wantRekeyed(items int) {
	r.t.Helper()
	if got := relayKey(r.t, r.url); got != r.key {
		r.t.Errorf("got the key %s; want %s", got.Fingerprint(), r.key.Fingerprint())
	}
	r.WaitForText("--key "+r.key.Fingerprint(), 1)
	wantPull(r.t, r.beta, r.process, items)
	r.wantKeptOut(r.alpha)
}

func TestVariablesRekeyOnce(t *testing.T) {
	r := serveWithoutShell(t)
	oldEnv, thirdKey := r.env, []string{"MBX_RELAY_KEY=" + newRelayKey(t).Seed()}
	r.Stop()
	snapshot := copyFolder(t, r.dir)
	r.serve()
	r.revoke("alpha")
	r.awaitRecord()
	r.run("rekey").want(t, 3, "MBX_RELAY_REKEY_FROM="+r.key.Fingerprint())
	r.replaceVolume(copyFolder(t, snapshot)) // only the bucket has the revocation

	rekeyFrom := r.setNewKey()
	r.wantHeld(nil, "put the store's key back", rekeyFrom)
	r.env = append(r.env, rekeyFrom)
	r.bucket.SetFault(reject)
	r.wantHeld(nil, "the key was not changed")
	r.bucket.SetFault(nil)
	r.serve()
	r.wantRekeyed(2)
	r.awaitBackup()
	r.awaitRecord()
	r.Stop()

	epoch, fromNewKey := r.epoch, "MBX_RELAY_REKEY_FROM="+r.key.Fingerprint()
	r.wantHeld(oldEnv, "the configured key was replaced")
	r.wantHeld(append([]string{fromNewKey}, oldEnv...), "the configured key was replaced")
	r.wantHeld(thirdKey, fromNewKey)
	if r.serve(); r.epoch != epoch {
		t.Error("a leftover MBX_RELAY_REKEY_FROM changed the epoch")
	}

	r.replaceVolume(snapshot)
	r.runWith(thirdKey, "serve").want(t, 3, "already replaced")

	r.loseVolume()
	r.runWith(oldEnv, "serve").want(t, 3, "may be out of date")
	r.runWith(thirdKey, "serve").want(t, 3, fromNewKey)
	r.serve()
	r.wantRekeyed(2)
}

func TestVariablesRekeyALostOrDamagedStore(t *testing.T) {
	t.Parallel()
	forced := []string{restoreLatest, forceOnce}
	for name, tt := range map[string]struct {
		lose       func(*bucketRelay)
		env        []string
		fromBucket int64
	}{
		"lost volume":    {(*bucketRelay).loseVolume, nil, 1},
		"damaged header": {(*bucketRelay).zeroHeader, forced, 0},
		"damaged table":  {func(r *bucketRelay) { r.zeroTable("dedup") }, forced, 0},
	} {
		t.Run(name, func(t *testing.T) {
			r := serveWithoutShell(t)
			r.revoke("alpha")
			r.Stop()
			tt.lose(r)
			rekeyFrom := r.setNewKey()
			r.env = append(r.env, tt.env...)
			r.wantHeld(nil, rekeyFrom)
			r.serve(rekeyFrom)
			r.wantRekeyed(2)
			wantRestored(t, r.dir, restoredMail{fromBackup: 1, kept: 1, fromBucket: tt.fromBucket})
			if tt.fromBucket == 0 {
				r.awaitBackup()
			}
			r.loseVolume() // otherwise with or without an upload under the new key
			r.serve(rekeyFrom)
			r.wantRekeyed(2)
		})
	}
}

// Without a bucket, an empty relay must run to receive the upload of a backup.
func TestVariablesRecoverThroughAnEmptyStore(t *testing.T) {
	r := serveWithoutShell(t, withoutBucket...)
	r.revoke("alpha")
	file := filepath.Join(t.TempDir(), "copy.db.age")
	r.run("backup", file).want(t, 0, "")
	r.loseVolume()
	rekeyFrom := r.setNewKey()
	r.serve("MBX_RELAY_INIT=1", chosenOpen)
	r.Stop()
	r.wantHeld([]string{"MBX_RELAY_RESTORE_FROM=typo", "MBX_RELAY_INIT=1"}, "would admit revoked hosts")
	r.wantHeld([]string{"MBX_RELAY_RESTORE_FROM=" + file}, "would admit revoked hosts", "MBX_RELAY_REKEY_FROM")
	r.serve("MBX_RELAY_RESTORE_FROM="+file, rekeyFrom)
	r.wantRekeyed(2)
}

func TestVariablesReplaceAKeyOnTheVolume(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := serve(t, dir)
	old := relayKey(t, p.url).Fingerprint()
	p.Stop()
	serve(t, dir, "MBX_RELAY_KEY="+newRelayKey(t).Seed(), "MBX_RELAY_REKEY_FROM="+old)
	_, err := os.Stat(filepath.Join(dir, "relay.key."+old+".old"))
	testkit.NoError(t, err)
	if _, err := os.Stat(filepath.Join(dir, "relay.key")); err == nil {
		t.Error("relay.key still has the old key")
	}
}

func TestPostgresRefusesARekeyAtStart(t *testing.T) {
	t.Parallel()
	d := newDatabaseRelay(t, pgtest.URL(t))
	old := relayKey(t, d.start(t.TempDir()).awaitServing().url).Fingerprint()
	env := d.env("MBX_RELAY_KEY="+newRelayKey(t).Seed(), "MBX_RELAY_REKEY_FROM="+old, "MBX_RELAY_DIR="+t.TempDir())
	runProgram(t, env, "relay", "serve", "--port", "0").want(t, 3, "stop every replica")
}
