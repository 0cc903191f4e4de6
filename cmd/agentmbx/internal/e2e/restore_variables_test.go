package e2e

import (
	"bytes"
	"database/sql"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const (
	restoreLatest = "MBX_RELAY_RESTORE_FROM=latest"
	forceOnce     = "MBX_RELAY_RESTORE_FORCE=1"
)

var withoutBucket = []string{"MBX_BACKUP_URL=", "MBX_RELAY_RESTORE_IF_EMPTY=false"}

// serveWithoutShell starts a relay on Railway. Its backup has one of the two queued items.
func serveWithoutShell(t *testing.T, env ...string) *bucketRelay {
	r := newBucketRelay(t, env...)
	r.env = append(r.env, "RAILWAY_SERVICE_NAME=relay", "RAILWAY_VOLUME_MOUNT_PATH="+filepath.Dir(r.dir), "MBX_RELAY_BIND=127.0.0.1", "MBX_LOG_FORMAT=text")
	r.serveHosts("MBX_RELAY_INIT=1", chosenOpen)
	r.push()
	r.backup()
	r.push()
	return r
}

// wantHeld requires a start to fail with these texts in its log.
func (r *bucketRelay) wantHeld(env []string, texts ...string) {
	r.t.Helper()
	r.launch(env...)
	if r.isServing() {
		r.t.Fatalf("the relay serves with %q:\n%s", env, r.Output)
	}
	r.Stop()
	r.wantLogged(texts...)
}

func (r *bucketRelay) wantLogged(texts ...string) {
	r.t.Helper()
	for _, text := range texts {
		if !strings.Contains(r.Output.String(), text) {
			r.t.Errorf("the log lacks %q:\n%s", text, r.Output)
		}
	}
}

// editStore changes the bytes of the stopped relay's store.
func (r *bucketRelay) editStore(change func([]byte) []byte) {
	path := filepath.Join(r.dir, "relay.db")
	writeFile(r.t, path, string(change([]byte(readFile(r.t, path)))))
}

func (r *bucketRelay) zeroHeader() {
	r.editStore(func(b []byte) []byte { clear(b[:100]); return b })
}

func (r *bucketRelay) zeroTable(name string) {
	db, err := sql.Open("sqlite", filepath.Join(r.dir, "relay.db"))
	testkit.NoError(r.t, err)
	var page, size int
	err = db.QueryRow("SELECT rootpage, page_size FROM sqlite_schema, pragma_page_size WHERE name = ?", name).Scan(&page, &size)
	testkit.NoError(r.t, errors.Join(err, db.Close()))
	r.editStore(func(b []byte) []byte { clear(b[(page-1)*size : page*size]); return b })
}

// replaceVolume kills the relay, and puts a copy of its folder back.
func (r *bucketRelay) replaceVolume(snapshot string) {
	r.loseVolume()
	testkit.NoError(r.t, os.Rename(snapshot, r.dir))
}

func TestVariablesReplaceADamagedStore(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		fromBucket int64 // 1 if the newer item is no longer readable in the store
		damage     func(*bucketRelay)
	}{
		"a table":         {0, func(r *bucketRelay) { r.zeroTable("dedup") }},
		"the state table": {0, func(r *bucketRelay) { r.zeroTable("state") }},
		"the items":       {1, func(r *bucketRelay) { r.zeroTable("items") }},
		"the header":      {0, (*bucketRelay).zeroHeader},
		"truncated":       {0, func(r *bucketRelay) { r.editStore(func(b []byte) []byte { return b[:len(b)/2] }) }},
		"header and WAL": {0, func(r *bucketRelay) {
			r.zeroHeader()
			writeFile(r.t, filepath.Join(r.dir, "relay.db-wal"), string(bytes.Repeat([]byte{7}, 9000)))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r := serveWithoutShell(t)
			r.revoke("alpha")
			r.Stop()
			tt.damage(r)
			if name != "a table" && name != "the items" { // the start does not read them
				r.wantHeld(nil, restoreLatest+" and "+forceOnce)
			}
			r.wantHeld([]string{"MBX_RELAY_RESTORE_FROM=typo", forceOnce}, "the newest backups are relay-")
			r.wantHeld([]string{restoreLatest}, "anyway, set "+forceOnce)
			r.serve(restoreLatest, forceOnce)
			wantPull(t, r.beta, r.process, 2)
			wantRestored(t, r.dir, restoredMail{fromBackup: 1, kept: 1, fromBucket: tt.fromBucket})
			r.wantKeptOut(r.alpha)
		})
	}
}

func TestLeftoverVariablesSpareLaterDamage(t *testing.T) {
	r := serveWithoutShell(t, withoutBucket...)
	r.Stop()
	r.zeroHeader()
	r.env = append(r.env, restoreLatest, "MBX_RELAY_RESTORE_FORCE=true")
	r.serve()
	r.awaitBackup()
	r.push()
	r.backup()
	r.Stop()
	r.zeroHeader()
	r.wantHeld(nil, restoreLatest+"@2 and MBX_RELAY_RESTORE_FORCE=2")
	r.env = append(r.env, restoreLatest+"@2")
	r.wantHeld(nil, "anyway, set MBX_RELAY_RESTORE_FORCE=2")
	r.serve("MBX_RELAY_RESTORE_FORCE=2")
	wantPull(t, r.beta, r.process, 3)
	wantRestored(t, r.dir, restoredMail{fromBackup: 3, kept: 0})
	r.Stop()
	r.editStore(func([]byte) []byte { return nil })
	r.wantHeld([]string{"MBX_RELAY_INIT=1"}, "left over", restoreLatest+"@3")
}

func TestLeftoverNameOutlastsTheVolume(t *testing.T) {
	r := serveWithoutShell(t, "MBX_RELAY_RESTORE_IF_EMPTY=false")
	m, _ := r.backup()
	r.push()
	r.Stop()
	testkit.NoError(t, os.RemoveAll(filepath.Join(r.dir, "backups")))
	snapshot := copyFolder(t, r.dir)
	r.env = append(r.env, "MBX_RELAY_RESTORE_FROM="+filepath.Base(m.Offsite))
	r.serve()
	wantPull(t, r.beta, r.process, 3)
	wantRestored(t, r.dir, restoredMail{fromBackup: 2, kept: 1})
	r.awaitBackup()

	r.replaceVolume(snapshot)
	r.serve()
	wantPull(t, r.beta, r.process, 3)
	testkit.Equal(t, "restores over the snapshot", len(restoresOf(t, r.dir)), 0)
	r.awaitBackup()
	r.push()
	r.backup()

	r.loseVolume()
	r.serve()
	wantPull(t, r.beta, r.process, 4)
}

func TestWrongRestoreValueLeavesTheStoreServing(t *testing.T) {
	r := serveWithoutShell(t)
	m, _ := r.backup()
	r.push()
	epoch := r.epoch
	other, _, otherBackup, _ := serveWithBackup(t)
	other.Kill()
	junk, late := filepath.Join(t.TempDir(), "junk.db"), filepath.Join(t.TempDir(), "late.db.age")
	writeFile(t, junk, strings.Repeat("junk", 4000))
	for _, tt := range []struct{ value, why string }{
		{"relay-20200101T000000Z-000009.db.age", filepath.Base(m.File)},
		{bucketURL + "/typo", "no backups in"},
		{junk, "not a good backup"},
		{junk + "/x", "not a directory"},
		{otherBackup, "another relay key"},
		{filepath.Join(r.dir, "relay.db"), "the store itself"},
		{late, "no backup at"},
	} {
		r.Stop()
		r.serve("MBX_RELAY_RESTORE_FROM=" + tt.value)
		wantPull(t, r.beta, r.process, 3)
		testkit.Equal(t, "the epoch", r.epoch, epoch)
		r.run("status").want(t, 5, tt.why)
	}
	r.Stop()
	writeFile(t, late, readFile(t, m.File))
	r.serve("MBX_RELAY_RESTORE_FROM=" + late)
	wantPull(t, r.beta, r.process, 3)
	testkit.Equal(t, "the epoch", r.epoch, epoch)
	r.run("status").want(t, 5, late+"@2")
	r.Stop()
	r.serve("MBX_RELAY_RESTORE_FROM=" + late + "@2")
	wantPull(t, r.beta, r.process, 3)
	wantRestored(t, r.dir, restoredMail{fromBackup: 2, kept: 1})
	r.awaitBackup()
	r.run("status").want(t, 0, "")
}

// Without a shell, only the log can name a backup that needs no bucket.
func TestVariablesNameLocalBackupsWhileTheBucketIsDown(t *testing.T) {
	r := serveWithoutShell(t)
	r.Stop()
	r.bucket.SetFault(s3test.Down)
	r.wantHeld([]string{restoreLatest}, "the newest local backups are relay-")
}

// Up to 0.9.0, a name was recorded as a path in the working directory.
func TestNameRestoredAsAPathStaysSkipped(t *testing.T) {
	t.Parallel()
	p, dir, file, _ := serveWithBackup(t)
	p.Stop()
	first := serve(t, dir, "MBX_RELAY_RESTORE_FROM="+file)
	first.Stop()
	testkit.NoError(t, os.Remove(filepath.Join(dir, "restore-from.json")))
	cmd := program(t, "relay", "serve", "--store-dir", dir, "--port", "0")
	cmd.Dir = filepath.Dir(file)
	cmd.Env = append(cmd.Env, "PWD="+cmd.Dir, "MBX_RELAY_RESTORE_FROM="+filepath.Base(file))
	if second := launch(t, cmd).awaitServing(); second.epoch != first.epoch {
		t.Errorf("the backup was restored again:\n%s", second.Output)
	}
}

func TestVariablesRestoreWithoutRevocationRecords(t *testing.T) {
	r := serveWithoutShell(t)
	r.awaitRecord()
	r.loseVolume()
	for _, key := range r.bucket.Keys() {
		if strings.Contains(key, "/access/") {
			r.flipBit(key)
		}
	}
	r.wantHeld(nil, restoreLatest+" and "+forceOnce)
	r.serve(restoreLatest, forceOnce)
	r.run("status").want(t, 5, "recovery-degraded")
}
