package railway_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// shells returns the PATH for each shell that must run the entrypoint: this machine's, and
// busybox with its own tools, as in the image.
func shells(t *testing.T) map[string]string {
	list := map[string]string{"sh": os.Getenv("PATH")}
	box, err := exec.LookPath("busybox")
	if err != nil {
		t.Log("busybox is not here: only this machine's shell is tried")
		return list
	}
	tools := openDir(t)
	for _, name := range []string{"sh", "id", "find", "chown"} {
		link(t, box, filepath.Join(tools, name))
	}
	list["busybox"] = tools
	return list
}

// openDir returns a temporary folder that other users can enter.
func openDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "agentmbx-test-")
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	testkit.NoError(t, os.Chmod(dir, 0o755))
	return dir
}

// The entrypoint makes the relay's user the owner of the volume, changes no file outside
// it, and runs the command as that user.
func TestEntrypoint(t *testing.T) {
	requireRoot(t)
	setpriv, err := exec.LookPath("setpriv")
	if err != nil {
		t.Skip("needs setpriv, in the place of the image's su-exec")
	}
	entrypoint, err := filepath.Abs("entrypoint.sh")
	testkit.NoError(t, err)
	for name, path := range shells(t) {
		t.Run(name, func(t *testing.T) {
			fake := openDir(t)
			script := fmt.Sprintf("#!/bin/sh\n[ \"$1\" = 10001:10001 ] || exit 9\nshift\nexec %s --reuid=10001 --regid=10001 --clear-groups \"$@\"\n", setpriv)
			testkit.NoError(t, os.WriteFile(filepath.Join(fake, "su-exec"), []byte(script), 0o755))
			sh, err := exec.LookPath("sh")
			if name == "busybox" {
				sh, err = filepath.Join(path, "sh"), nil
			}
			testkit.NoError(t, err)
			var more []string // additional environment variables
			run := func(uid uint32, volume string, args ...string) (string, error) {
				cmd := exec.Command(sh, append([]string{entrypoint}, args...)...)
				cmd.Env = append([]string{"PATH=" + fake + ":" + path, "RAILWAY_VOLUME_MOUNT_PATH=" + volume}, more...)
				cmd.Dir = "/"
				if uid != 0 {
					cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
				}
				out, err := cmd.CombinedOutput()
				return string(out), err
			}

			base := t.TempDir()
			volume, outside := filepath.Join(base, "da ta"), filepath.Join(base, "outside")
			mkdir(t, filepath.Join(volume, "lost+found"))
			mkdir(t, filepath.Join(volume, "backups"))
			for _, f := range []string{volume + "/relay.db", volume + "/backups/b.db", outside} {
				testkit.NoError(t, os.WriteFile(f, nil, 0o600))
			}
			link(t, outside, filepath.Join(volume, "link"))
			owned := func(want uint32, paths ...string) {
				t.Helper()
				for _, p := range paths {
					st, err := os.Lstat(p)
					testkit.NoError(t, err)
					if got := st.Sys().(*syscall.Stat_t).Uid; got != want {
						t.Errorf("%s: got owner %d; want %d", strings.TrimPrefix(p, base), got, want)
					}
				}
			}

			if out, err := run(0, volume+"/", "id", "-u"); err != nil || out != "10001\n" {
				t.Errorf("got %q, %v; want to go on as 10001", out, err)
			}
			owned(10001, volume, volume+"/relay.db", volume+"/backups", volume+"/backups/b.db", volume+"/link")
			owned(0, volume+"/lost+found", outside, base)

			// Arguments are not split, and the command's exit code is passed on.
			out, err := run(0, volume, "sh", "-c", `echo "$1"; exit 3`, "sh", "a  b")
			if code, ok := err.(*exec.ExitError); out != "a  b\n" || !ok || code.ExitCode() != 3 {
				t.Errorf("got %q, %v; want the argument and exit code 3", out, err)
			}
			// If it is not root, the entrypoint changes no owner.
			testkit.NoError(t, os.Chown(volume+"/relay.db", 0, 0))
			if out, err := run(1234, volume, "sh", "-c", "echo up"); err != nil || out != "up\n" {
				t.Errorf("as 1234: got %q, %v; want the command", out, err)
			}
			owned(0, volume+"/relay.db")
			// An invalid volume path changes no owner.
			for _, bad := range []string{"", "/", "//", "/.", volume + "/../../../../../../..", "data", volume + "/none", "-x"} {
				if out, err := run(0, bad, "id", "-u"); err != nil || out != "10001\n" {
					t.Errorf("%q: got %q, %v; want to go on", bad, out, err)
				}
			}
			owned(0, "/", volume+"/relay.db")

			// MBX_RELAY_DIR is used only if Railway's volume variable is empty.
			store := filepath.Join(base, "store")
			mkdir(t, store)
			more = []string{"MBX_RELAY_DIR=" + store}
			for given, want := range map[string]uint32{volume: 0, "": 10001} {
				testkit.NoError(t, os.Chown(store, 0, 0))
				if out, err := run(0, given, "id", "-u"); err != nil || out != "10001\n" {
					t.Errorf("volume %q: got %q, %v; want to go on", given, out, err)
				}
				owned(want, store)
			}
		})
	}
}
