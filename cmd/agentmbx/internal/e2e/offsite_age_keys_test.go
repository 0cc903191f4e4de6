package e2e

//test:file bucket

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// newPostQuantumKey returns a file with the output of keygen.
func (r *bucketRelay) newPostQuantumKey() (file, identity string) {
	r.t.Helper()
	identity = r.run("keygen", "--age", "--post-quantum").out
	file = filepath.Join(r.t.TempDir(), "backup.key")
	testkit.NoError(r.t, os.WriteFile(file, []byte(identity), 0o600))
	return file, identity
}

func TestPostQuantumKeyRecoversARelay(t *testing.T) {
	r := newBucketRelay(t)
	file, identity := r.newPostQuantumKey()
	r.env = append(r.env, "MBX_BACKUP_AGE_RECIPIENT=", "MBX_BACKUP_AGE_IDENTITY="+identity)
	r.serveHosts()
	m, _ := r.backup()
	r.awaitMailCopy()
	r.push()
	r.revoke("alpha")
	r.awaitRecord()
	if d := decode[drill.Receipt](t, r.run("drill", "--json")); !d.Passed || d.Source != drill.FromOffsite {
		t.Errorf("got drill %+v; want the off-site copy restored", d)
	}
	r.Stop()
	r.removeVolume()
	r.serve()
	r.wantRecovery(1, "")
	r.wantKeptOut(r.alpha)
	r.Stop()

	r.removeVolume()
	r.runWith([]string{"MBX_BACKUP_AGE_IDENTITY="}, "restore", m.Offsite, "--identity", file).want(t, 0, "")
}

func TestMixedAgeKeysRaiseOnlyANotice(t *testing.T) {
	const notice = "only the post-quantum ones decrypt new backups"
	r := newBucketRelay(t)
	file, identity := r.newPostQuantumKey()
	r.env = append(r.env, "MBX_BACKUP_AGE_RECIPIENT=", "MBX_BACKUP_AGE_IDENTITY="+identity+r.identity.String())
	r.serveHosts()
	m, _ := r.backup()
	r.run("verify", m.File, "--identity", file).want(t, 0, "a good backup")
	for command, want := range map[string]string{"config check": notice, "status": notice, "admin conditions": "backup-mixed-age-keys"} {
		got := r.run(strings.Fields(command)...)
		got.want(t, 0, want)
		if strings.Contains(got.out+got.errw, "AGE-SECRET-KEY") {
			t.Errorf("%s shows a secret key", command)
		}
	}
	r.wantLogged(notice)
	r.Stop()

	r.serve("MBX_BACKUP_AGE_RECIPIENT=" + r.identity.Recipient().String())
	if out := r.run("status").out; strings.Contains(out, notice) {
		t.Errorf("with a recipient: got %s; want no notice", out)
	}
}
