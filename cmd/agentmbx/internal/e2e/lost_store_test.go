package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestLostStoreIsNotReplacedByAnEmptyOne(t *testing.T) {
	t.Parallel()
	remove := func(t *testing.T, paths ...string) {
		for _, path := range paths {
			if err := os.RemoveAll(path); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, c := range []struct {
		name      string
		elsewhere bool // the backup folder is outside the store's
		lose      func(t *testing.T, dir, backup string)
		starts    bool
	}{
		{"missing", false, func(t *testing.T, dir, _ string) { remove(t, dir+"/relay.db") }, false},
		{"0 bytes", false, func(t *testing.T, dir, _ string) { writeFile(t, dir+"/relay.db", "") }, false},
		{"with its key and manifests", false, func(t *testing.T, dir, file string) { remove(t, dir+"/relay.db", dir+"/relay.key", file+".json") }, false},
		{"backups elsewhere", true, func(t *testing.T, dir, _ string) { remove(t, dir+"/relay.db") }, false},
		{"the whole folder, backups elsewhere", true, func(t *testing.T, dir, _ string) { remove(t, dir) }, false},
		{"only its log is left", false, func(t *testing.T, dir, _ string) {
			remove(t, dir+"/relay.db", dir+"/backups")
			writeFile(t, dir+"/relay.db-wal", "frames")
		}, false},
		{"only its key is left", false, func(t *testing.T, dir, _ string) { remove(t, dir+"/relay.db", dir+"/backups") }, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join(t.TempDir(), "store")
			env := []string{"MBX_RELAY_DIR=" + dir, "MBX_RELAY_PORT=0"}
			if c.elsewhere {
				env = append(env, "MBX_BACKUP_DIR="+filepath.Join(t.TempDir(), "backups"))
			}
			serve(t, dir, env...).Stop()
			c.lose(t, dir, decode[backup.Manifest](t, runProgram(t, env, "relay", "backup", "--json")).File)
			if !c.starts {
				for _, command := range []string{"relay serve", "relay serve", "relay config check"} {
					got := runProgram(t, env, strings.Fields(command)...)
					wrongCode := command == "relay serve" && got.code != 3
					if got.code == 0 || wrongCode {
						t.Errorf("%s: got exit code %d", command, got.code)
					} else {
						wantSubstrings(t, got.out+got.errw, "agentmbx relay restore", "MBX_RELAY_INIT")
					}
				}
				env = append(env, "MBX_RELAY_INIT=true")
			}
			serve(t, dir, env...).Stop()
		})
	}
}

func TestNewRelayMayShareABackupFolder(t *testing.T) {
	t.Parallel()
	shared := "MBX_BACKUP_DIR=" + filepath.Join(t.TempDir(), "backups")
	for range 2 {
		dir := t.TempDir()
		serve(t, dir, shared).Stop()
		runProgram(t, []string{shared}, "relay", "backup", "--store-dir", dir).want(t, 0, "")
	}
}

func TestEncryptedBackupRestoresTheConfiguration(t *testing.T) {
	t.Parallel()
	id, kept, dir := newIdentity(t), t.TempDir(), t.TempDir()
	config := "# a secret\nbackup:\n  age_recipient: " + id.Recipient().String() + "\n"
	writeFile(t, filepath.Join(dir, backup.ConfigFile), config)
	serve(t, dir).Stop()
	env := []string{"MBX_BACKUP_AGE_IDENTITY=" + id.String(), "MBX_RELAY_KEY=" + readFile(t, filepath.Join(dir, "relay.key"))}
	relay := func(dir string, args ...string) commandResult {
		return runProgram(t, env, append(append([]string{"relay"}, args...), "--store-dir", dir)...)
	}
	relay(dir, "backup", kept+"/full").want(t, 0, "")
	relay(dir, "backup", kept+"/redacted", "--redact").want(t, 0, "")
	relay(dir, "backup", kept+"/plain", "--plain").want(t, 0, "")

	restored := t.TempDir()
	relay(restored, "restore", kept+"/full").want(t, 0, "configuration file was restored")
	if got := readFile(t, filepath.Join(restored, backup.ConfigFile)); got != config {
		t.Errorf("got %q; want %q", got, config)
	}
	for _, file := range []string{kept + "/plain", restored + "/relay.db"} {
		if strings.Contains(readFile(t, file), "IyBhIHNlY3JldAp") { // the first line, in base64
			t.Errorf("%s contains the configuration file", file)
		}
	}
	writeFile(t, filepath.Join(restored, backup.ConfigFile), "port: 0\n")
	relay(restored, "restore", kept+"/full").want(t, 0, backup.ConfigFile+".restored")
	if got := readFile(t, filepath.Join(restored, backup.ConfigFile)); got != "port: 0\n" {
		t.Errorf("the file in use was replaced by %q", got)
	}

	// This backup has no configuration file, so the recipient is lost.
	restored = t.TempDir()
	relay(restored, "restore", kept+"/redacted").want(t, 0, "")
	env = env[1:] // the identity would supply it
	p := serve(t, restored, env...)
	relay(restored, "status").want(t, 5, "requires encrypted backups")
	testkit.WaitUntil(t, "the backup after the restore fails", func() bool { return strings.Contains(relay(restored, "status").out, "the last backup failed") })
	if files, _ := filepath.Glob(restored + "/backups/*.db"); len(files) > 0 {
		t.Errorf("got unencrypted backups %q", files)
	}
	p.Stop()
	serve(t, restored, append(env, "MBX_BACKUP_ALLOW_UNENCRYPTED=true")...).Stop()
	relay(restored, "backup").want(t, 0, "")
}
