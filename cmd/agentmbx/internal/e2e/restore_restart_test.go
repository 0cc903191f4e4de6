package e2e

import (
	"database/sql"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// restoreAfter restores through the admin socket, and calls meanwhile before it confirms the plan.
func restoreAfter(t *testing.T, dir string, a admin.RestoreAction, meanwhile func()) (restore.Receipt, error) {
	a.Actor = "operator"
	return workflow.Restore(t.Context(), api.At(dir), a, func(restore.Receipt) error { meanwhile(); return nil }, nil)
}

// wantServedEpoch also checks that no restore has left files behind.
func wantServedEpoch(t *testing.T, dir, want string) {
	t.Helper()
	status, err := api.At(dir).Status(t.Context())
	if err != nil || status.Epoch != want {
		t.Fatalf("got epoch %s, %v; want %s", status.Epoch, err, want)
	}
	for _, pattern := range []string{".drill-*", "restore.partial", "download.partial"} {
		if left, _ := filepath.Glob(filepath.Join(dir, pattern)); len(left) > 0 {
			t.Errorf("got %v; want no temporary files", left)
		}
	}
}

func relayCommandIn(t *testing.T, dir string) func(args ...string) commandResult {
	return func(args ...string) commandResult {
		return runProgram(t, []string{"MBX_RELAY_DIR=" + dir}, append([]string{"relay"}, args...)...)
	}
}

func runUndo(t *testing.T, r restore.Receipt) restore.Receipt {
	t.Helper()
	return decode[restore.Receipt](t, runProgram(t, nil, strings.Fields(r.Undo + " --yes --json")[1:]...))
}

//test:raceprogram gate
func TestRestoreWithRestart(t *testing.T) {
	t.Parallel()
	p, dir, file, beta := serveWithBackup(t)
	run := relayCommandIn(t, dir)
	junk := filepath.Join(t.TempDir(), "junk.db")
	writeFile(t, junk, strings.Repeat("junk", 4000))
	run("restore", "latest", "--force", "--yes").want(t, cmdutil.CodeRefused, "run: agentmbx relay restore latest --restart --store-dir "+dir+" --force")
	run("restore", file, "--dry-run").want(t, 0, "1 queued item kept")
	run("restore", file, "--restart").want(t, cmdutil.CodeUsage, "add --yes")
	run("restore", file, "--restart", "--key-lost").want(t, cmdutil.CodeUsage, "a running relay has its key")
	run("restore", junk, "--restart", "--yes").want(t, cmdutil.CodeUnhealthy, "not a good backup")
	run("restore", "none.db", "--restart", "--yes").want(t, cmdutil.CodeNotFound, "no backup")
	run("restore", filepath.Join(dir, "relay.db"), "--restart", "--yes").want(t, cmdutil.CodeRefused, "the store itself")
	wantServedEpoch(t, dir, p.epoch)

	restored := decode[restore.Receipt](t, run("restore", file, "--restart", "--yes", "--json", "--reason", "bad deploy"))
	wantServedEpoch(t, dir, restored.To)
	wantPull(t, beta, p, 2) // on the port that the system chose for the first relay
	wantRestored(t, dir, restoredMail{fromBackup: 1, kept: 1})
	run("log", "--op", "restore-request").want(t, 0, "bad deploy")
	undone := runUndo(t, restored)
	wantPull(t, beta, p, 2)
	wantRestored(t, dir, restoredMail{fromBackup: 2, kept: 0})
	run("status").want(t, 0, undone.To)
	if crashes := decode[[]admin.LogEntry](t, run("log", "--op", "crash", "--json")); len(crashes) > 0 {
		t.Errorf("got %v; want no crash", crashes)
	}

	// Another process knows the outcome, and does not repeat the restore.
	p.Kill()
	p = serve(t, dir)
	state, err := api.At(dir).ConfirmRestore(t.Context(), admin.RestoreDecision{Action: admin.Action{Actor: "operator"}, ID: restored.To})
	if err != nil || state.Phase != admin.RestoreDone {
		t.Errorf("got %+v, %v; want the earlier outcome", state, err)
	}
	wantServedEpoch(t, dir, undone.To)
	p.Stop()
	run("restore", file, "--restart").want(t, 0, "start the relay")
}

func TestRestoreWithRestartKeepsTheOldStoreAfterAFailure(t *testing.T) {
	t.Parallel()
	p, dir, file, beta := serveWithBackup(t)
	run, epoch := relayCommandIn(t, dir), p.epoch
	other, key := filepath.Join(t.TempDir(), "other.db"), filepath.Join(dir, "relay.key")
	run("backup", other).want(t, 0, "")
	wantFailure := func(text string, meanwhile func()) {
		t.Helper()
		_, err := restoreAfter(t, dir, admin.RestoreAction{File: file}, meanwhile)
		if err == nil || !strings.Contains(err.Error(), text) || errors.Is(err, workflow.ErrRestoreUnknown) {
			t.Fatalf("got %v; want %q", err, text)
		}
		wantServedEpoch(t, dir, epoch)
		wantPull(t, beta, p, 2)
	}
	wantFailure("has changed since the plan", func() {
		testkit.NoError(t, errors.Join(os.Rename(other, file), os.Remove(file+".json")))
	})
	run("log", "--op", "restore-failed", "--json").want(t, 0, "has changed since the plan")
	p.WaitForText("the requested restore failed", 1)
	if strings.Contains(p.Output.String(), "restarting") {
		t.Errorf("the relay has restarted for a backup that had changed:\n%s", p.Output)
	}
	wantFailure("could not start again", func() { testkit.NoError(t, os.Rename(key, key+".away")) })
	testkit.NoError(t, os.Rename(key+".away", key))
	wantFailure("epoch has changed", func() {
		var err error
		epoch, err = api.At(dir).RotateEpoch(t.Context(), admin.Action{Actor: "other", Reason: "test"})
		testkit.NoError(t, err)
	})
	wantFailure("has replaced this plan", func() { run("restore", file, "--restart").want(t, cmdutil.CodeUsage, "add --yes") })
	wantFailure("stopped or crashed", func() {
		p.Kill()
		p = serve(t, dir)
	})
	wantFailure("pruned", func() { testkit.NoError(t, os.Remove(file)) })
}

// Neither an edit that awaits a restart nor an invalid file takes effect.
func TestRestoreWithRestartKeepsTheSettings(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	run, settings := relayCommandIn(t, dir), filepath.Join(dir, "agentmbx.yaml")
	serve(t, dir, "MBX_RELAY_AUTHORITY=approval").Stop()
	p := serve(t, dir) // private only because its store remembers that
	run("backup").want(t, 0, "")
	for _, text := range []string{"authority: approval\n", "port: [\n"} {
		r, err := restoreAfter(t, dir, admin.RestoreAction{Name: "latest"}, func() {
			writeFile(t, settings, text)
			run("config", "reload")
		})
		testkit.NoError(t, err)
		wantServedEpoch(t, dir, r.To)
		if got, err := newClient("stranger").tryEnrol(p.url, nil); err != nil || got.enrol == http.StatusOK {
			t.Errorf("a stranger enrols: got %+v, %v; want a refusal", got, err)
		}
	}
}

func TestRestoreWithRestartOfADamagedStore(t *testing.T) {
	t.Parallel()
	p, dir, file, beta := serveWithBackup(t)
	run := relayCommandIn(t, dir)
	run("admin", "enrolments", "revoke", "beta", "--reason", "stolen", "--yes").want(t, 0, "")
	p.Stop()
	eraseTables(t, filepath.Join(dir, "relay.db"), "dedup", "ops")
	p = serve(t, dir)
	run("restore", file, "--restart", "--yes").want(t, cmdutil.CodeRefused, "use --force")
	run("restore", file, "--dry-run", "--force").want(t, 0, "1 revocation,")
	if strings.Contains(p.Output.String(), "restarting") {
		t.Errorf("the relay has restarted without --force:\n%s", p.Output)
	}
	run("restore", file, "--restart", "--yes", "--force").want(t, 0, "its readable rows were merged")
	if strings.Contains(p.Output.String(), "damage was found earlier") {
		t.Errorf("the relay has checked the restored store again:\n%s", p.Output)
	}
	run("backup").want(t, 0, "")
	if got, err := beta.tryEnrol(p.url, nil); err != nil || got.enrol != http.StatusForbidden {
		t.Errorf("the revoked host enrols: got %+v, %v; want 403", got, err)
	}
}

// Without a bucket, a forced restore revokes the token that asks for its outcome.
func TestRestoreWithRestartThatRevokesItsOwnToken(t *testing.T) {
	t.Parallel()
	p, dir, _, _ := serveWithBackup(t)
	run, token, address := relayCommandIn(t, dir), filepath.Join(t.TempDir(), "token"), "127.0.0.1:"+quietPort(t)
	run("backup").want(t, 0, "")
	writeFile(t, token, run("admin", "tokens", "create", "owner").out)
	p.Stop()
	eraseTables(t, filepath.Join(dir, "relay.db"), "dedup")
	serve(t, dir, "MBX_ADMIN_LISTEN="+address)
	args := []string{"restore", "latest", "--restart", "--force", "--yes", "--json", "--url", "http://" + address, "--token-file", token}
	result := run(args...)
	result.want(t, 0, "this admin token is revoked")
	run(args...).want(t, cmdutil.CodeRefused, "this admin token is revoked")
	wantServedEpoch(t, dir, decode[restore.Receipt](t, result).To)
}

// eraseTables overwrites the root pages of some tables of a closed store.
func eraseTables(t *testing.T, path string, tables ...string) {
	content := []byte(readFile(t, path))
	db, err := sql.Open("sqlite", "file:"+path+"?immutable=1")
	testkit.NoError(t, err)
	for _, table := range tables {
		var page, size int
		testkit.NoError(t, db.QueryRow("SELECT rootpage, page_size FROM sqlite_schema, pragma_page_size WHERE name = ?", table).Scan(&page, &size))
		clear(content[(page-1)*size : page*size])
	}
	testkit.NoError(t, db.Close())
	writeFile(t, path, string(content))
}

//test:bucket
func TestRestoreWithRestartOfARemoteRelay(t *testing.T) {
	reader, readerHash := newToken(t)
	address := "127.0.0.1:" + quietPort(t)
	r := newBucketRelay(t, "MBX_ADMIN_LISTEN="+address, "MBX_ADMIN_READONLY_TOKEN_SHA256="+readerHash,
		"MBX_BACKUP_AGE_IDENTITY=", "MBX_RELAY_RESTORE_IF_EMPTY=false")
	r.serveHosts()
	m, key := r.backup()
	home := t.TempDir()
	full, identity, unlisted := filepath.Join(home, "token"), filepath.Join(home, "identity"), filepath.Join(home, "unlisted.db.age")
	writeFile(t, full, r.run("admin", "tokens", "create", "newer-than-the-backup").out)
	writeFile(t, identity, "\xff\xfe"+strings.Join(strings.Split(r.identity.String()+"\r\n", ""), "\x00")+"\x00") // UTF-16, as PowerShell saves it
	writeFile(t, unlisted, readFile(t, m.File))
	runRestore := func(token string, args ...string) commandResult {
		return r.run(append([]string{"restore", "--url", "http://" + address, "--token-file", token}, args...)...)
	}
	runRestore(reader, "latest", "--dry-run").want(t, cmdutil.CodeRefused, "read-only")
	runRestore(full, "latest").want(t, cmdutil.CodeRefused, "latest --restart --url")
	runRestore(full, "latest", "--dry-run").want(t, cmdutil.CodeUsage, "--identity")
	for _, name := range []string{unlisted, "../relay.db", "s3://other/" + key, bucketURL} {
		runRestore(full, name, "--restart", "--yes").want(t, cmdutil.CodeNotFound, "has no backup")
	}
	client, err := api.Remote("http://"+address, strings.TrimSpace(readFile(t, full)), nil)
	testkit.NoError(t, err)
	if _, err := client.PlanRestore(t.Context(), admin.RestoreAction{Action: admin.Action{Actor: "operator"}, File: unlisted}); !errors.Is(err, errkind.ErrRefused) {
		t.Errorf("a path over TCP: got %v; want a refusal", err)
	}
	r.push()
	restored := decode[restore.Receipt](t, runRestore(full, "latest", "--restart", "--yes", "--json", "--identity", identity))
	testkit.Contains(t, "the actor", restored.Actor, "token:newer-than-the-backup")
	wantPull(t, r.beta, r.process, 1)
	wantRestored(t, r.dir, restoredMail{fromBackup: 0, kept: 1})
	runUndo(t, restored)
	wantPull(t, r.beta, r.process, 1)
	wantRestored(t, r.dir, restoredMail{fromBackup: 1, kept: 0})

	// The restore uses the plan's download, and the revocations up to the restart.
	restored, err = restoreAfter(t, r.dir, admin.RestoreAction{Name: m.Offsite, Identity: r.identity.String()}, func() {
		r.flipBit(key)
		r.revoke("alpha")
	})
	testkit.NoError(t, err)
	wantServedEpoch(t, r.dir, restored.To)
	r.wantKeptOut(r.alpha)
	r.run("status").want(t, 0, "")
	if strings.Contains(r.Output.String()+r.run("log", "--json").out, r.identity.String()) {
		t.Error("the identity is in a log")
	}
}

func TestRestoreWithRestartOfAFileThatOnlyRootCanRead(t *testing.T) {
	t.Parallel()
	dir, file := relayUserFolder(t), filepath.Join(t.TempDir(), "saved.db")
	testkit.NoError(t, os.Chmod(filepath.Dir(file), 0o700))
	startAs(t, relayUser, dir).awaitServing()
	run := relayCommandIn(t, dir)
	run("backup", file).want(t, 0, "")
	restored := decode[restore.Receipt](t, run("restore", file, "--restart", "--yes", "--json"))
	testkit.Contains(t, "the source", restored.Source, file)
	wantServedEpoch(t, dir, restored.To)
}

// The variable must not replace the requested backup, now or at the next start.
func TestRestoreWithRestartBesideALeftoverVariable(t *testing.T) {
	t.Parallel()
	p, dir, file, _ := serveWithBackup(t)
	run, leftover := relayCommandIn(t, dir), "MBX_RELAY_RESTORE_FROM="+file
	wanted := decode[backup.Manifest](t, run("backup", "--json"))
	p.Stop()
	p = serve(t, dir, leftover)
	restored, err := restoreAfter(t, dir, admin.RestoreAction{File: wanted.File}, func() {})
	testkit.NoError(t, err)
	wantServedEpoch(t, dir, restored.To)
	p.Stop()
	serve(t, dir, leftover)
	wantServedEpoch(t, dir, restored.To)
}
