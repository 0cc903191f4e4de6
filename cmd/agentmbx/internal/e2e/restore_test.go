package e2e

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// serveWithBackup starts a relay with two messages in beta's queue, and takes a backup that
// holds only the first.
func serveWithBackup(t *testing.T) (p *process, dir, file string, beta *bareHost) {
	t.Helper()
	dir, file = t.TempDir(), filepath.Join(t.TempDir(), "it's a backup.db")
	p = serve(t, dir)
	alpha, beta := newClient("alpha"), newClient("beta")
	alpha.enrol(t, p.url)
	beta.enrol(t, p.url)
	push := func() {
		t.Helper()
		if r, err := alpha.push(p.url, relayKey(t, p.url), alpha.item(beta)); err != nil || r[0].Status != "accepted" {
			t.Fatalf("push: got %+v, %v", r, err)
		}
	}
	push()
	if code, _, stderr := command(t, nil, "relay", "backup", "--store-dir", dir, file); code != 0 {
		t.Fatalf("backup: exit %d: %s", code, stderr)
	}
	push()
	return p, dir, file, beta
}

func wantPull(t *testing.T, c *bareHost, p *process, want int) {
	t.Helper()
	if page, code, err := c.pull(p.url, 0, ""); err != nil || code != 200 || len(page.Items) != want {
		t.Errorf("pull: got %d items, %d, %v; want %d", len(page.Items), code, err, want)
	}
}

// restoredMail counts the items that a restore took from its backup, and from the replaced store.
// fromBucket is the part of kept that only the bucket had.
type restoredMail struct{ fromBackup, kept, fromBucket int64 }

// restoresOf returns the receipts in a running relay's log, newest first.
func restoresOf(t *testing.T, dir string) []restore.Receipt {
	t.Helper()
	entries, err := api.At(dir).Log(t.Context(), admin.LogFilter{Op: "restore", Limit: admin.MaxLog})
	testkit.NoError(t, err)
	receipts := make([]restore.Receipt, len(entries))
	for i, e := range entries {
		testkit.NoError(t, json.Unmarshal(e.Receipt, &receipts[i]))
	}
	return receipts
}

// wantRestored checks a running relay's last restore. A restore keeps the newer mail, so a pull
// returns the same items whichever backup was restored.
func wantRestored(t *testing.T, dir string, want restoredMail) {
	t.Helper()
	receipts := restoresOf(t, dir)
	if len(receipts) == 0 {
		t.Fatal("the log has no restore")
	}
	last := receipts[0]
	got := restoredMail{fromBackup: last.After.Items - last.Carried.Mail, kept: last.Carried.Mail, fromBucket: last.Carried.OffsiteMail}
	if got != want {
		t.Errorf("the restore of %s: got %+v; want %+v", last.Source, got, want)
	}
}

//test:smoke
func TestRestoreCommand(t *testing.T) {
	p, dir, file, beta := serveWithBackup(t)
	db := filepath.Join(dir, "relay.db")
	runRestore := func(env []string, args ...string) (int, string, string) {
		return command(t, env, append([]string{"relay", "restore", "--store-dir", dir}, args...)...)
	}
	code, _, stderr := runRestore(nil, file)
	if code != cmdutil.CodeRefused || !strings.Contains(stderr, "RELAY_RUNNING") || !strings.Contains(stderr, "pid") {
		t.Errorf("while running: got %d, %q; want 3 and who runs", code, stderr)
	}
	p.Stop()
	was, err := os.ReadFile(db)
	if err != nil {
		t.Fatal(err)
	}
	junk := filepath.Join(t.TempDir(), "junk.db")
	if err := os.WriteFile(junk, []byte(strings.Repeat("junk", 4000)), 0o600); err != nil {
		t.Fatal(err)
	}
	sealed := filepath.Join(t.TempDir(), "sealed.db.age")
	if err := os.WriteFile(sealed, []byte("age-encryption.org/v1\n-> X25519 sealed to somebody\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if code, _, stderr := command(t, []string{"MBX_RELAY_KEY=verysecretjunk"}, "relay", "verify", "--store-dir", dir, file); code != cmdutil.CodeUsage || strings.Contains(stderr, "verysecretjunk") {
		t.Errorf("verify with a key that is none: got %d, %q; want 2 and nothing of it", code, stderr)
	}
	_, otherKey, _ := command(t, nil, "relay", "keygen")
	for _, c := range []struct {
		name string
		env  []string
		args []string
		code int
		text string
	}{
		{"missing", nil, []string{filepath.Join(dir, "none.db")}, cmdutil.CodeNotFound, "no backup at"},
		{"a folder", nil, []string{dir}, cmdutil.CodeUnhealthy, "it is a folder"},
		{"junk", nil, []string{junk}, cmdutil.CodeUnhealthy, "not a good backup"},
		{"no argument", nil, nil, cmdutil.CodeUsage, "the backup to restore is missing: name a backup, or latest; see agentmbx relay restore -h"},
		{"an empty argument", nil, []string{""}, cmdutil.CodeUsage, "FILE is empty"},
		{"a key that is none", []string{"MBX_RELAY_KEY=verysecretjunk"}, []string{file}, cmdutil.CodeUsage, "MBX_RELAY_KEY: not a relay key"},
		{"encrypted, no identity", nil, []string{sealed}, cmdutil.CodeUsage, "with --identity FILE"},
		{"an identity that is not there", nil, []string{sealed, "--identity", junk + ".none"}, cmdutil.CodeUsage, "age identities"},
		{"the store itself", nil, []string{db}, cmdutil.CodeRefused, "the store itself"},
		{"another key", []string{"MBX_RELAY_KEY=" + strings.TrimSpace(otherKey)}, []string{file}, cmdutil.CodeRefused, "another relay key"},
		{"no identities", nil, []string{file, "--identity", junk}, cmdutil.CodeUsage, "line 1 is not an age identity"},
	} {
		code, stdout, stderr := runRestore(c.env, c.args...)
		if code != c.code || !strings.Contains(stderr, c.text) || stdout != "" || strings.Count(stderr, "\n") != 1 || strings.Contains(stderr, "verysecretjunk") {
			t.Errorf("%s: got %d, %q, %q; want %d and one line with %q", c.name, code, stdout, stderr, c.code, c.text)
		}
	}
	code, stdout, stderr := runRestore(nil, "--dry-run", file)
	if code != 0 || !strings.Contains(stdout, "nothing was changed") || !strings.Contains(stdout, "1 queued item kept") || strings.Contains(stdout, "to go back") {
		t.Errorf("dry run: got %d, %q, %q; want what would happen", code, stdout, stderr)
	}
	if now, err := os.ReadFile(db); err != nil || !bytes.Equal(now, was) {
		t.Errorf("got another relay.db, %v; want it as it was", err)
	}
	code, stdout, stderr = runRestore(nil, "--json", file)
	var r restore.Receipt
	if err := json.Unmarshal([]byte(stdout), &r); code != 0 || err != nil {
		t.Fatalf("restore: got %d, %q, %q, %v", code, stdout, stderr, err)
	}
	if r.From != p.epoch || r.Carried.Mail != 1 || r.NewerMail != 0 || r.Carried.SeqFloors != 1 || r.Actor == "" || r.Undo == "" {
		t.Errorf("got %+v; want the old epoch, one newer message kept, one floor", r)
	}
	p = serve(t, dir)
	if p.epoch != r.To {
		t.Errorf("epoch: got %s; want %s", p.epoch, r.To)
	}
	wantPull(t, beta, p, 2)
	p.Stop()

	// The printed undo command must be quoted correctly for a shell.
	undo := exec.Command("sh", "-c", strings.Replace(r.Undo, "agentmbx", testkit.Program(t), 1))
	if out, err := undo.CombinedOutput(); err != nil || !bytes.Contains(out, []byte("will take a backup")) {
		t.Fatalf("%s: %v\n%s", r.Undo, err, out)
	}
	p = serve(t, dir)
	wantPull(t, beta, p, 2)
	wantRestored(t, dir, restoredMail{fromBackup: 2, kept: 0})
}

// The backup and the relay key are enough to restore on a new machine.
func TestRestoreOnANewMachine(t *testing.T) {
	p, dir, file, beta := serveWithBackup(t)
	p.Kill()
	fingerprint := relayFingerprint(t, file)
	fresh := filepath.Join(t.TempDir(), "new", "data")
	for _, args := range [][]string{{file}, {"--dry-run", file}} {
		code, _, stderr := command(t, nil, append([]string{"relay", "restore", "--store-dir", fresh}, args...)...)
		if code != cmdutil.CodeRefused || !strings.Contains(stderr, fingerprint) {
			t.Errorf("without the key: got %d, %q; want 3 and the fingerprint to look for", code, stderr)
		}
		if _, err := os.Lstat(filepath.Dir(fresh)); !os.IsNotExist(err) {
			t.Errorf("got %v; want no folder made", err)
		}
	}
	key, err := os.ReadFile(filepath.Join(dir, "relay.key"))
	if err != nil {
		t.Fatal(err)
	}
	secret := "MBX_RELAY_KEY=" + string(key)
	if code, stdout, stderr := command(t, []string{secret}, "relay", "restore", "--store-dir", fresh, file); code != 0 || !strings.Contains(stdout, "no readable store") {
		t.Fatalf("got %d, %q, %q; want it restored", code, stdout, stderr)
	}
	wantPull(t, beta, serve(t, fresh, secret), 1)
}

func relayFingerprint(t *testing.T, file string) string {
	t.Helper()
	r, err := backup.ReadManifest(file)
	if err != nil {
		t.Fatal(err)
	}
	return r.Fingerprint
}

// A recent heartbeat in a folder without a lock file may come from a running relay that
// does not use the lock. The restore refuses, and must not create the lock file, or a
// second attempt would succeed.
func TestRestoreOverAFreshHeartbeat(t *testing.T) {
	p, dir, file, _ := serveWithBackup(t)
	p.Stop()
	lock := filepath.Join(dir, "relay.lock")
	if err := os.Remove(lock); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{file}, {"--dry-run", file}, {file}} {
		code, _, stderr := command(t, nil, append([]string{"relay", "restore", "--store-dir", dir}, args...)...)
		if code != cmdutil.CodeRefused || !strings.Contains(stderr, "has no lock file") {
			t.Errorf("got %d, %q; want 3", code, stderr)
		}
		if _, err := os.Lstat(lock); !os.IsNotExist(err) {
			t.Errorf("lock file: got %v; want none", err)
		}
	}
	if code, _, stderr := command(t, nil, "relay", "restore", "--store-dir", dir, "--force", file); code != 0 {
		t.Errorf("with force: got %d, %q; want 0", code, stderr)
	}
}

// MBX_RELAY_RESTORE_FROM restores once for each path, however often the service
// starts.
func TestRestoreFromIsConsumed(t *testing.T) {
	p, dir, file, beta := serveWithBackup(t)
	p.Kill() // leaves the WAL behind
	bad := start(t, dir, "MBX_RELAY_RESTORE_FROM="+file+".none")
	if code := bad.Wait(); code != cmdutil.CodeNotFound || !strings.Contains(bad.Output.String(), "MBX_RELAY_RESTORE_FROM: no backup at") {
		t.Errorf("missing file: got %d, %q; want 4", code, bad.Output)
	}
	first := serve(t, dir, "MBX_RELAY_RESTORE_FROM="+file)
	if first.epoch == p.epoch {
		t.Error("got the old epoch; want a new one")
	}
	wantPull(t, beta, first, 2)
	wantRestored(t, dir, restoredMail{fromBackup: 1, kept: 1})
	first.Kill()
	if err := os.Remove(file); err != nil { // the next start must not need the file
		t.Fatal(err)
	}
	second := serve(t, dir, "MBX_RELAY_RESTORE_FROM="+file)
	if second.epoch != first.epoch {
		t.Errorf("got epoch %s; want %s: the path is consumed", second.epoch, first.epoch)
	}
	second.Stop() // so that stderr is complete
	if !strings.Contains(second.Output.String(), "was already restored") {
		t.Errorf("got %q; want it said", second.Output)
	}
}

// If restore.partial is a file or a link, restore and serve both refuse to run.
func TestRestoreBesideUnrelatedFiles(t *testing.T) {
	p, dir, file, _ := serveWithBackup(t)
	p.Stop()
	work := filepath.Join(dir, "restore.partial")
	for name, make := range map[string]func() error{
		"a file": func() error { return os.WriteFile(work, []byte("mine"), 0o600) },
		"a link": func() error { return os.Symlink(file, work) },
	} {
		if err := make(); err != nil {
			t.Fatal(err)
		}
		if code, _, stderr := command(t, nil, "relay", "restore", "--store-dir", dir, file); code != cmdutil.CodeRefused || !strings.Contains(stderr, "move it away") {
			t.Errorf("%s: got %d, %q; want 3", name, code, stderr)
		}
		serves := start(t, dir)
		if code := serves.Wait(); code != cmdutil.CodeRefused {
			t.Errorf("%s: serve: got %d, %q; want 3", name, code, serves.Output)
		}
		if err := os.Remove(work); err != nil {
			t.Error(err)
		}
	}
}

// If a restore succeeds but cannot write to stdout, it reports the success and the undo
// command on stderr.
func TestRestoreWhoseOutputFails(t *testing.T) {
	p, dir, file, _ := serveWithBackup(t)
	p.Stop()
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Skip("no device that is always full: ", err)
	}
	defer full.Close()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if err := r.Close(); err != nil { // break the pipe
		t.Fatal(err)
	}
	for name, out := range map[string]*os.File{"full": full, "a broken pipe": w} {
		for _, more := range [][]string{nil, {"--json"}} {
			cmd := plainProgram(t, nil, append([]string{"relay", "restore", "--store-dir", dir, file}, more...)...)
			var stderr bytes.Buffer
			cmd.Stdout, cmd.Stderr = out, &stderr
			runErr := cmd.Run()
			if cmd.ProcessState.ExitCode() != cmdutil.CodeFailed {
				t.Errorf("%s: got %v; want 1", name, runErr)
			}
			if output := stderr.String(); !strings.Contains(output, "was restored with the new epoch") || !strings.Contains(output, "to go back: agentmbx relay restore") {
				t.Errorf("%s: got %q; want it said that it is restored, and the way back", name, output)
			}
		}
	}
}

// When MBX_RELAY_RESTORE_FROM fails, the error names the variables that the operator must change.
func TestRestoreFromReportsWhatIsMissing(t *testing.T) {
	p, dir, file, _ := serveWithBackup(t)
	p.Kill()
	sealed, identities := filepath.Join(t.TempDir(), "sealed.db.age"), filepath.Join(t.TempDir(), "none.txt")
	if err := os.WriteFile(sealed, []byte("age-encryption.org/v1\n-> X25519 sealed to somebody\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	damaged := t.TempDir()
	for name, b := range map[string][]byte{"relay.db": []byte(strings.Repeat("junk", 4000)), "relay.key": []byte(readFile(t, filepath.Join(dir, "relay.key")))} {
		if err := os.WriteFile(filepath.Join(damaged, name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		name, dir string
		env       []string
		code      int
		texts     []string
	}{
		{"no key on a new box", t.TempDir(), []string{"MBX_RELAY_RESTORE_FROM=" + file}, cmdutil.CodeRefused, []string{relayFingerprint(t, file), "MBX_RELAY_KEY"}},
		{"no identity", dir, []string{"MBX_RELAY_RESTORE_FROM=" + sealed}, cmdutil.CodeUsage, []string{"MBX_BACKUP_AGE_IDENTITY_FILE"}},
		{"no file of identities", dir, []string{"MBX_RELAY_RESTORE_FROM=" + sealed, "MBX_BACKUP_AGE_IDENTITY_FILE=" + identities}, cmdutil.CodeUsage, []string{"MBX_BACKUP_AGE_IDENTITY_FILE"}},
		{"a damaged store", damaged, []string{"MBX_RELAY_RESTORE_FROM=" + file}, cmdutil.CodeRefused, []string{"set MBX_RELAY_RESTORE_FORCE=1"}},
	} {
		p := start(t, c.dir, c.env...)
		code, output := p.Wait(), p.Output.String()
		for _, text := range c.texts {
			if code != c.code || !strings.Contains(output, text) {
				t.Errorf("%s: got %d, %q; want %d and %q", c.name, code, output, c.code, text)
			}
		}
	}
}
