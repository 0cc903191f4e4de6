package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func wantNoBackup(t *testing.T, dir string) {
	t.Helper()
	if found := testkit.Must(filepath.Glob(filepath.Join(dir, "backups", "*.db*"))); len(found) > 0 {
		t.Errorf("got the backups %q; want none", found)
	}
}

//test:slow
func TestUnusableIdentityRefusesBackups(t *testing.T) {
	t.Parallel()
	dir, key, copied := t.TempDir(), filepath.Join(t.TempDir(), "backup.key"), filepath.Join(t.TempDir(), "copy.db")
	env := []string{"MBX_RELAY_DIR=" + dir, "MBX_BACKUP_AGE_IDENTITY_FILE=" + key}
	wantRefusals := func(env []string) {
		t.Helper()
		for _, args := range [][]string{{"relay", "backup"}, {"relay", "backup", "--dry-run"}, {"relay", "backup", copied}, {"relay", "admin", "jobs", "run", "backup"}} {
			runProgram(t, env, args...).want(t, cmdutil.CodeRefused, key+": no such file")
		}
		wantNoBackup(t, dir)
		if _, err := os.Stat(copied); err == nil {
			t.Error("the copy was written")
		}
	}
	p := serve(t, dir, env[1], "MBX_BACKUP_SCHEDULE=off")
	_, conditions, _ := command(t, env[:1], "relay", "admin", "conditions")
	wantSubstrings(t, conditions, "backup-recipient", key)
	wantRefusals(env[:1])
	runProgram(t, env, "relay", "config", "reload").want(t, 0, "")
	wantRefusals(env)
	p.Stop()
	wantRefusals(env)
	runProgram(t, env, "relay", "config", "check").want(t, cmdutil.CodeUsage, key)
	runProgram(t, env, "relay", "backup", copied, "--plain").want(t, 0, "")
	runProgram(t, append(env, "MBX_BACKUP_ALLOW_UNENCRYPTED=true"), "relay", "backup").want(t, 0, "")

	writeFile(t, key, newIdentity(t).String())
	serve(t, dir, env[1])
	runProgram(t, env, "relay", "backup").want(t, 0, "encrypted     yes")
}

// A running relay keeps its recipients until a restart, so it must not ignore a request to encrypt.
//
//test:slow
func TestRunningRelayWithoutTheNewRecipient(t *testing.T) {
	t.Parallel()
	dir, recipient := t.TempDir(), newIdentity(t).Recipient().String()
	env, settings := []string{"MBX_RELAY_DIR=" + dir}, filepath.Join(dir, "agentmbx.yaml")
	serve(t, dir)
	runProgram(t, append(env, "MBX_BACKUP_AGE_RECIPIENT="+recipient), "relay", "backup").want(t, cmdutil.CodeRefused, "the running relay has no age recipient")
	for text, cause := range map[string]string{
		"backup.age_identity_file: " + dir:   "is not a regular file",
		"backup.age_recipient: " + recipient: "not in use yet: restart the relay",
	} {
		writeFile(t, settings, text)
		runProgram(t, env, "relay", "config", "reload").want(t, 0, "")
		runProgram(t, env, "relay", "admin", "jobs", "run", "backup").want(t, cmdutil.CodeRefused, cause)
	}
	wantNoBackup(t, dir)
	writeFile(t, settings, "log_level: info")
	runProgram(t, env, "relay", "config", "reload").want(t, 0, "")
	runProgram(t, env, "relay", "backup").want(t, 0, "")
}

// A relay whose identity is lost at a restart keeps serving, and uploads nothing until it is back.
func TestUnusableIdentityWithABucket(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	r.backup()
	r.Stop()
	before := r.bucket.Keys()

	file := filepath.Join(t.TempDir(), "backup.key")
	r.env = append(r.env, "MBX_BACKUP_AGE_RECIPIENT=", "MBX_BACKUP_AGE_IDENTITY=", "MBX_BACKUP_AGE_IDENTITY_FILE="+file)
	r.run("config", "check").want(t, 2, file)
	r.serve()
	r.push()
	r.run("backup").want(t, cmdutil.CodeRefused, file+": no such file")
	r.run("status").want(t, cmdutil.CodeUnhealthy, file+": no such file")
	r.Stop()
	if after := r.bucket.Keys(); !slices.Equal(after, before) {
		t.Errorf("the bucket: got %q; want it unchanged, %q", after, before)
	}

	writeFile(t, file, r.identity.String())
	r.serve()
	r.backup()
	testkit.WaitUntil(t, "the relay is healthy", func() bool { return r.run("status").code == 0 })
}
