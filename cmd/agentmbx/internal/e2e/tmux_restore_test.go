package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// An operator without a shell on the relay's machine drills and restores an encrypted backup, of
// which only the bucket has a copy. The relay has no identity, and the window is 80×24.
func TestRemoteRestoreByKeyboard(t *testing.T) {
	tokenFile, hash := newToken(t)
	r := newBucketRelay(t, "MBX_BACKUP_AGE_IDENTITY=", "MBX_ADMIN_LISTEN=127.0.0.1:"+quietPort(t), "MBX_ADMIN_TOKEN_SHA256="+hash)
	r.serveHosts()
	r.push()
	manifest, _ := r.backup()
	r.push()
	r.revoke("alpha")
	newClient("build-7").enrol(t, r.url)
	adminURL := r.WaitForMatch(adminAddressLine)[1]

	m := newTmux(t, 80, 24, []string{"LC_ALL=C.UTF-8"}, testkit.Program(t), "relay", "admin", "--url", adminURL, "--token-file", tokenFile, "--refresh", "300ms")
	m.awaitText("Needs you", "2 queued")
	m.keys("5")
	m.awaitText("Backups (1)", "local+bucket", "HOSTS", fmt.Sprintf("%06d", manifest.N))
	m.keys("d", "y")
	m.awaitText("checked only the hash of the off-site copy")
	m.keys("Escape")
	m.awaitText("Drills (1)", "hash only")

	testkit.NoError(t, os.Remove(manifest.File), os.Remove(manifest.File+".json"))
	m.await("only the bucket's copy", func(s string) bool { return !strings.Contains(s, "local+bucket") })
	m.keys("R")
	m.awaitText("The backup is encrypted")
	m.keys("Enter", r.identity.String(), "Enter", "y")
	m.awaitText("to the backup of", "from the bucket", "build-7 will enrol again", "To confirm, type")
	m.keys("restore", "Enter")
	m.awaitText("the relay is serving again", "--token-file", "1 later revocation is kept")
	m.keys("Escape")
	m.awaitText("Backups (")
	m.keys("1")
	m.awaitText("2 queued")
	m.keys("o")
	m.awaitText("to scroll")
	m.keys("G")
	m.awaitText(r.status().Epoch)

	r.wantKeptOut(r.alpha)
	wantPull(t, r.beta, r.process, 2)
	wantRestored(t, r.dir, restoredMail{fromBackup: 1, kept: 1})

	// The undo needs the identity too, for the revocations in the bucket.
	m.keys(":", "backups rollback", "Enter")
	m.awaitText("Backups (1)", "R undo restore")
	m.keys("R")
	m.awaitText("The revocations in the bucket are encrypted")
	m.keys("Enter", r.identity.String(), "Enter", "y")
	m.awaitText("to its store of", "1 -> 2")
	m.keys("restore", "Enter")
	m.awaitText("✓ restored")
	r.run("admin", "hosts").want(t, 0, "build-7")
	r.wantKeptOut(r.alpha)
	if log := r.run("log", "--json").out + r.Output.String(); strings.Contains(log, r.identity.String()) {
		t.Error("a log has the identity")
	}
}

// An operator restores a damaged store from its alarm, through the admin API's TCP listener at 80×24.
// The newest backup is damaged too. With -v, the test prints the screens.
func TestDamagedStoreIsRestoredFromItsAlarm(t *testing.T) {
	for name, tt := range map[string]struct{ table, overview string }{
		"the overview works":      {"dedup", "Recovery"},
		"the overview is damaged": {"last_seen", "Cannot load: "},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, dir, _, beta := serveWithBackup(t)
			run, readOnlyToken := relayCommandIn(t, dir), filepath.Join(t.TempDir(), "token")
			writeFile(t, readOnlyToken, run("admin", "tokens", "create", "viewer", "--read-only").out)
			good := decode[backup.Manifest](t, run("backup", "--json"))
			newest := decode[backup.Manifest](t, run("backup", "--json"))
			p.Stop()
			eraseTables(t, newest.File, "dedup")
			eraseTables(t, filepath.Join(dir, "relay.db"), tt.table)
			fullToken, hash := newToken(t)
			address := "127.0.0.1:" + quietPort(t)
			p = serve(t, dir, "MBX_ADMIN_LISTEN="+address, "MBX_ADMIN_TOKEN_SHA256="+hash)
			if run("backup").code == 0 { // it reads every page, so the relay finds the damage
				t.Fatal("the damaged store was backed up")
			}

			openAlarm := func(token string) *tmux {
				m := newTmux(t, 80, 24, []string{"LC_ALL=C.UTF-8"}, testkit.Program(t), "relay", "admin", "--url", "http://"+address, "--token-file", token, "--refresh", "300ms")
				m.awaitText("▸ ! the database is damaged", "enter opens the next step", tt.overview)
				t.Logf("the alarm:\n%s", m.screen(false))
				m.keys("Enter")
				return m
			}
			m := openAlarm(readOnlyToken)
			m.awaitText("read-only: a restore requires full access")
			t.Logf("the refusal:\n%s", m.screen(false))

			m = openAlarm(fullToken)
			m.awaitText("to the backup of", "this restore is forced", "To confirm, type restore", "confirm: ▏")
			t.Logf("the dialog:\n%s", m.screen(false))
			m.keys("restore", "Enter")
			m.awaitText("the relay is serving again", "ALARM")
			t.Logf("the result:\n%s", m.screen(false))
			m.keys("Escape")
			m.await("the overview without the alarm", func(s string) bool {
				return strings.Contains(s, "2 queued") && !strings.Contains(s, "the database is damaged")
			})
			t.Logf("afterwards:\n%s", m.screen(false))

			wantPull(t, beta, p, 2)
			run("log", "--op", "restore", "--json").want(t, 0, filepath.Base(good.File))
			run("backup").want(t, 0, "")
		})
	}
}
