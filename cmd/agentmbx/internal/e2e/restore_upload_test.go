package e2e

import (
	"database/sql"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// uploadRelay has an admin listener and two items, of which file, on the operator's machine, has one.
type uploadRelay struct {
	*process
	t                         *testing.T
	dir, file, address, token string
	env                       []string
	beta                      *bareHost
	local                     func(args ...string) commandResult
}

func newUploadRelay(t *testing.T, env ...string) *uploadRelay {
	r := &uploadRelay{t: t, address: "127.0.0.1:" + quietPort(t)}
	r.process, r.dir, r.file, r.beta = serveWithBackup(t)
	r.Stop()
	var hash string
	r.token, hash = newToken(t)
	r.env, r.local = append(env, "MBX_ADMIN_LISTEN="+r.address, "MBX_ADMIN_TOKEN_SHA256="+hash), relayCommandIn(t, r.dir)
	r.process = serve(t, r.dir, r.env...)
	return r
}

func (r *uploadRelay) as(token string, args ...string) commandResult {
	return runProgram(r.t, nil, append(append([]string{"relay"}, args...), "--url", "http://"+r.address, "--token-file", token)...)
}

func (r *uploadRelay) remote(args ...string) commandResult { return r.as(r.token, args...) }

func (r *uploadRelay) createToken(args ...string) (file string) {
	file = filepath.Join(r.t.TempDir(), "token")
	r.local(append([]string{"admin", "tokens", "create", "--out", file}, args...)...).want(r.t, 0, "")
	return file
}

// editedCopy returns a copy of a backup, without a manifest or a checksum, that statement has changed.
func editedCopy(t *testing.T, file, statement string) string {
	path := filepath.Join(t.TempDir(), "edited.db")
	writeFile(t, path, readFile(t, file))
	db := testkit.Must(sql.Open("sqlite", "file:"+path))
	_, err := db.Exec("PRAGMA user_version = 0; " + statement)
	testkit.NoError(t, err, db.Close())
	return path
}

func TestUploadedRestoreAndDrill(t *testing.T) {
	t.Parallel()
	r := newUploadRelay(t)
	const label = "it's a backup.db (uploaded)"
	r.remote("restore", r.file, "--restart", "--yes").want(t, cmdutil.CodeNotFound, "to send the file on this machine, add --upload")
	r.remote("restore", r.file, "--upload").want(t, cmdutil.CodeRefused, r.token+" --upload")
	r.remote("restore", r.file, "--upload", "--restart").want(t, cmdutil.CodeUsage, "add --yes")
	r.remote("restore", "latest", "--upload", "--dry-run").want(t, cmdutil.CodeNotFound, "a file on this machine")
	r.remote("drill", "--upload").want(t, cmdutil.CodeUsage, "requires FILE")
	r.remote("drill", r.file+".missing", "--upload").want(t, cmdutil.CodeNotFound, "a file on this machine")
	for _, access := range []string{"read-only", "backups"} {
		token := r.createToken(access, "--"+access)
		r.as(token, "drill", r.file, "--upload").want(t, cmdutil.CodeRefused, "read-only")
		r.as(token, "restore", r.file, "--upload", "--dry-run").want(t, cmdutil.CodeRefused, "read-only")
	}
	testkit.Equal(t, "uploads so far", len(decode[[]admin.LogEntry](t, r.local("log", "--op", "upload", "--json"))), 0)

	drilled := decode[drill.Receipt](t, r.remote("drill", r.file, "--upload", "--json"))
	if !drilled.Passed || drilled.File != label {
		t.Errorf("got %+v; want a passed drill of %s", drilled, label)
	}
	if last := testkit.Must(api.At(r.dir).Status(t.Context())).Job(admin.JobDrill).Last; last != nil {
		t.Errorf("got %+v; want no run of the relay's own drill", last)
	}
	r.remote("restore", r.file, "--upload", "--dry-run").want(t, 0, "1 queued item kept")
	r.local("drill", r.file, "--upload").want(t, 0, "drill passed")
	r.local("restore", r.file, "--upload", "--dry-run").want(t, 0, "1 queued item kept")
	wantServedEpoch(t, r.dir, r.epoch)

	restored := decode[restore.Receipt](t, r.remote("restore", r.file, "--upload", "--restart", "--yes", "--json", "--reason", "bad deploy"))
	testkit.Equal(t, "the source", restored.Source, label)
	wantServedEpoch(t, r.dir, restored.To)
	wantRestored(t, r.dir, restoredMail{fromBackup: 1, kept: 1})
	r.local("log", "--op", "upload").want(t, 0, "bad deploy")
	if logs := r.local("log", "--json").out + r.Output.String(); strings.Contains(logs, "upload-") {
		t.Errorf("a log has the temporary path:\n%s", logs)
	}
	runUndo(t, restored)
	wantRestored(t, r.dir, restoredMail{fromBackup: 2, kept: 0})
	wantPull(t, r.beta, r.process, 2)
	r.local("status").want(t, 0, "")

	// A crash leaves the file of an unfinished upload, and the next start removes it.
	a := admin.UploadAction{Action: admin.Action{Actor: "operator"}, Name: "copy.db", Bytes: 10, SHA256: restored.SHA256}
	testkit.Must(api.At(r.dir).BeginUpload(t.Context(), a))
	r.Kill()
	testkit.Equal(t, "uploads after the crash", len(testkit.Must(filepath.Glob(filepath.Join(r.dir, ".drill-*upload-*")))), 1)
	r.process = serve(t, r.dir)
	wantServedEpoch(t, r.dir, r.epoch)
}

func TestUploadedFilesAreChecked(t *testing.T) {
	t.Parallel()
	r := newUploadRelay(t)
	withManifest := func(manifest string) string {
		path := editedCopy(t, r.file, "VACUUM")
		writeFile(t, path+".json", manifest)
		return path
	}
	inUse := editedCopy(t, r.file, "SELECT 1")
	writeFile(t, inUse+"-wal", "mail")
	other, _, ofOtherRelay, _ := serveWithBackup(t)
	other.Stop()
	for text, file := range map[string]string{
		"the manifest says":         withManifest(readFile(t, r.file+".json")),
		"(uploaded).json: invalid":  withManifest(""),
		"trap":                      editedCopy(t, r.file, "CREATE TRIGGER trap AFTER INSERT ON policies BEGIN DELETE FROM policies; END"),
		"was not closed cleanly":    inUse,
		"backup.db.json (uploaded)": r.file + ".json",
	} {
		for _, got := range []commandResult{r.remote("drill", file, "--upload"), r.remote("restore", file, "--upload", "--restart", "--yes")} {
			got.want(t, cmdutil.CodeUnhealthy, text)
			if strings.Contains(got.out+got.errw, r.dir) {
				t.Errorf("got %+v; want no temporary path", got)
			}
		}
	}
	r.remote("restore", ofOtherRelay, "--upload", "--restart", "--yes").want(t, cmdutil.CodeRefused, "no rekey that links them")
	wantServedEpoch(t, r.dir, r.epoch)
	r.local("status").want(t, 0, "")
}

func TestUploadedFileUndoesNoRevocation(t *testing.T) {
	t.Parallel()
	r, file := newUploadRelay(t), filepath.Join(t.TempDir(), "copy.db")
	stolen := r.createToken("stolen")
	r.remote("backup", file).want(t, 0, "")
	r.local("admin", "tokens", "revoke", "stolen", "--yes").want(t, 0, "")
	r.local("admin", "hosts", "revoke", "beta", "--reason", "stolen", "--yes").want(t, 0, "")
	for _, value := range []string{"NULL", "'1'"} { // the file claims that the token's revocation was removed or changed later
		edited := editedCopy(t, file, `INSERT INTO policies (kind, subject, value, changed_at)
			SELECT 'admin-token-revoked', subject, `+value+`, changed_at + 3600000 FROM policies WHERE kind = 'admin-token'`)
		r.remote("restore", edited, "--upload", "--restart", "--yes").want(t, 0, "restored")
		r.as(stolen, "status").want(t, cmdutil.CodeRefused, "revoked")
	}
	if got, err := r.beta.tryEnrol(r.url, nil); err != nil || got.enrol != http.StatusForbidden {
		t.Errorf("the revoked host enrols: got %+v, %v; want 403", got, err)
	}
}

func TestUploadToADamagedStore(t *testing.T) {
	t.Parallel()
	r := newUploadRelay(t)
	r.Stop()
	eraseTables(t, filepath.Join(r.dir, "relay.db"), "dedup", "ops")
	r.process = serve(t, r.dir, r.env...)
	restored := decode[restore.Receipt](t, r.remote("restore", r.file, "--upload", "--restart", "--yes", "--force", "--json"))
	r.WaitForText("cannot record the upload in the relay log", 1)
	wantServedEpoch(t, r.dir, restored.To)
	wantPull(t, r.beta, r.process, 2)
}

func TestUploadOfAnEncryptedCopyToAnEmptyRelay(t *testing.T) {
	t.Parallel()
	id, home := testkit.AgeIdentity(), t.TempDir()
	r := newUploadRelay(t, "MBX_BACKUP_AGE_RECIPIENT="+id.Recipient().String(), "MBX_BACKUP_COMPRESS=true")
	file, identity := filepath.Join(home, "copy.db.age"), filepath.Join(home, "backup.key")
	writeFile(t, identity, id.String())
	lost := r.createToken("owner")
	r.remote("backup", file).want(t, 0, "")
	r.Stop()
	key := readFile(t, filepath.Join(r.dir, "relay.key"))
	testkit.NoError(t, os.RemoveAll(r.dir))
	r.process = serve(t, r.dir, append(r.env, "MBX_RELAY_KEY="+strings.TrimSpace(key), "MBX_RELAY_INIT=1")...)
	r.token = r.createToken("owner")

	r.remote("drill", file, "--upload").want(t, cmdutil.CodeUsage, "encrypted")
	r.remote("restore", file, "--upload", "--dry-run").want(t, cmdutil.CodeUsage, "--identity")
	r.remote("drill", file, "--upload", "--identity", identity).want(t, 0, "drill passed")
	restored := decode[restore.Receipt](t, r.remote("restore", file, "--upload", "--identity", identity, "--restart", "--yes", "--json"))
	wantServedEpoch(t, r.dir, restored.To)
	wantPull(t, r.beta, r.process, 2)
	r.as(lost, "status").want(t, cmdutil.CodeRefused, "revoked")
	if strings.Contains(r.Output.String()+r.remote("log", "--json").out, id.String()) {
		t.Error("the identity is in a log")
	}
}

func TestUploadOfABackupFromBeforeARekey(t *testing.T) {
	t.Parallel()
	r := newUploadRelay(t)
	r.Stop()
	r.local("rekey", "--reason", "stolen", "--confirm", testkit.Must(backup.ReadManifest(r.file)).Fingerprint).want(t, 0, "")
	r.process = serve(t, r.dir, r.env...)
	restored := decode[restore.Receipt](t, r.remote("restore", r.file, "--upload", "--restart", "--yes", "--json"))
	wantServedEpoch(t, r.dir, restored.To)
}
