package e2e

import (
	"database/sql"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// onVolume returns the environment of a Railway service whose volume is dir and whose PORT
// is port.
func onVolume(dir, port string, more ...string) []string {
	return append([]string{"RAILWAY_ENVIRONMENT_NAME=production", "RAILWAY_SERVICE_NAME=relay", "RAILWAY_VOLUME_NAME=data",
		"RAILWAY_VOLUME_MOUNT_PATH=" + dir, "RAILWAY_PUBLIC_DOMAIN=relay.up.railway.app", "MBX_LOG_FORMAT=text", "PORT=" + port}, more...)
}

var startPortPattern = regexp.MustCompile(`:(\d+)$`)

// `railway check` fails for a store that the relay cannot open, both when no relay is
// running and while one waits for a repair.
func TestCheckOfAStoreThatCannotStart(t *testing.T) {
	t.Parallel()
	at := func(offset int64, b []byte) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			f, err := os.OpenFile(filepath.Join(dir, "relay.db"), os.O_WRONLY, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			if _, err := f.WriteAt(b, offset); err != nil {
				t.Fatal(err)
			}
		}
	}
	noise := []byte(strings.Repeat("no database ", 5000))
	for _, tt := range []struct {
		name, why string
		spoil     func(t *testing.T, dir string)
	}{
		{"no database", "not an SQLite database", at(0, noise)},
		{"damaged", "is damaged", at(8192, noise)},
		{"newer", "was written by a newer agentmbx: it has schema 99", func(t *testing.T, dir string) {
			db, err := sql.Open("sqlite", filepath.Join(dir, "relay.db"))
			if err != nil {
				t.Fatal(err)
			}
			defer db.Close()
			if _, err := db.Exec("UPDATE meta SET v = 99 WHERE k = 'schema_version'"); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			p := serve(t, dir)
			p.Signal(syscall.SIGTERM) // a clean stop leaves no WAL
			p.Wait()
			tt.spoil(t, dir)
			check := func(port string, want ...string) {
				t.Helper()
				r := runProgram(t, onVolume(dir, port), "railway", "check")
				for _, w := range append(want, "fail  store ", tt.why) {
					r.want(t, 5, w)
				}
			}
			check(quietPort(t))
			held := start(t, dir, onVolume(dir, "0")...)
			check(startPortPattern.FindStringSubmatch(held.awaitHold())[1], "fail  ready ", "/readyz returns 503")
		})
	}
}

// `railway check` reports settings that would stop the relay as a failed check, and still
// runs the other checks.
func TestCheckOfSettings(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for variable, want := range map[string]string{
		"PORT=banana":                     `PORT is "banana": expected 0 to 65535`,
		"MBX_RELAY_PUSHES=1":              `"MBX_RELAY_PUSHES" is not a known setting`,
		"MBX_RELAY_AUTHORITY=jwks":        "set MBX_RELAY_ISSUER",
		"MBX_ADMIN_LISTEN=0.0.0.0:7375":   "MBX_ADMIN_LISTEN is 0.0.0.0:7375",
		"MBX_BACKUP_AGE_RECIPIENT=s3cret": "MBX_BACKUP_AGE_RECIPIENT is",
	} {
		r := runProgram(t, onVolume(dir, quietPort(t), variable), "railway", "check")
		for _, w := range []string{"fail  settings ", want, "ok    store folder "} {
			r.want(t, 5, w)
		}
	}
	runProgram(t, onVolume(dir, "8080"), "railway", "check", "--store-dir", "").want(t, 2, "--store-dir is empty")
}

// If only root can read the volume, `railway check` run as the relay's user reports the
// ownership. It makes no claims about a store that it could not read.
func TestCheckOfAVolumeOfRoot(t *testing.T) {
	dir := relayUserFolder(t)
	if err := os.Chown(dir, 0, 0); err != nil {
		t.Fatal(err)
	}
	cmd := program(t, "railway", "check")
	cmd.Env = append(cmd.Env, onVolume(dir, quietPort(t))...)
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: relayUser}
	out, _ := cmd.CombinedOutput()
	if code := cmd.ProcessState.ExitCode(); code != 5 || !strings.Contains(string(out), "owner uid 0, mode drwx------, running as uid 10001") {
		t.Errorf("got exit code %d, %s; want 5 and whose the volume is", code, out)
	}
	for _, wrong := range []string{"there is no store", "MBX_RELAY_INIT", "relay key", "backups"} {
		if strings.Contains(string(out), wrong) {
			t.Errorf("got %s; want nothing of %q", out, wrong)
		}
	}
}
