package e2e

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// relayUser is an unprivileged user to run the relay as.
var relayUser = &syscall.Credential{Uid: 10001, Gid: 10001}

// relayUserFolder returns an empty folder owned by relayUser, and lets that user run the binary.
func relayUserFolder(t *testing.T) string {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root, which is who it is about")
	}
	top, err := os.MkdirTemp("", "agentmbx-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(top) })
	dir := filepath.Join(top, "store")
	if err := errors.Join(os.Chmod(top, 0o755), os.Chmod(filepath.Dir(testkit.Program(t)), 0o755), os.Mkdir(dir, 0o700), os.Chown(dir, 10001, 10001)); err != nil {
		t.Fatal(err)
	}
	return dir
}

// Files that root's commands create in an unprivileged relay's store must belong to the
// relay's user, so that the relay can still use them.
func TestRootLeavesTheStoreToItsOwner(t *testing.T) {
	dir := relayUserFolder(t)
	serveUser := func() *process {
		t.Helper()
		p := startAs(t, relayUser, dir)
		p.awaitServing()
		return p
	}
	after := func(what string) {
		t.Helper()
		if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			var st fs.FileInfo
			if err == nil {
				st, err = d.Info()
			}
			if path != dir && errors.Is(err, fs.ErrNotExist) { // a temporary file of the running relay
				return nil
			}
			if err == nil && st.Sys().(*syscall.Stat_t).Uid != 10001 {
				t.Errorf("after %s: %s is root's", what, strings.TrimPrefix(path, dir))
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	root := func(args ...string) commandResult {
		t.Helper()
		r := runProgram(t, nil, append([]string{"relay"}, append(args, "--store-dir", dir)...)...)
		r.want(t, 0, "")
		after(args[0])
		return r
	}

	// Root creates the store with an import.
	root("import", filepath.Join(tsRelay(t), "relay.db"))
	p := serveUser()
	root("rotate-epoch") // done by the running relay
	key := relayKey(t, p.url).Fingerprint()
	p.Signal(syscall.SIGTERM)
	p.Wait()

	// With the relay stopped, root's commands create the files themselves.
	if err := os.RemoveAll(filepath.Join(dir, "backups")); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Remove(filepath.Join(dir, "relay.lock")), os.Remove(filepath.Join(dir, "reserve"))); err != nil {
		t.Fatal(err)
	}
	file := ""
	for line := range strings.Lines(root("backup").out) {
		if rest, ok := strings.CutPrefix(line, "backup"); ok {
			file = strings.TrimSpace(rest)
		}
	}
	root("drill")
	root("rotate-epoch")
	root("restore", file)
	root("rekey", "--confirm", key)
	root("backups", "prune")
	p = serveUser()
	if got := relayKey(t, p.url).Fingerprint(); got == key {
		t.Errorf("got the key of before, %s; want root's new one", got)
	}
	after("a start")
}

// If another user owns a store file, the error names the file and its owner and suggests
// chown, on Railway and elsewhere.
func TestStoreFileOfAnotherUser(t *testing.T) {
	dir := relayUserFolder(t)
	p := startAs(t, relayUser, dir)
	p.awaitServing()
	p.Signal(syscall.SIGTERM)
	p.Wait()
	platform := []string{"RAILWAY_SERVICE_NAME=relay", "RAILWAY_VOLUME_MOUNT_PATH=" + dir, "MBX_LOG_FORMAT=text"}
	for _, name := range []string{"relay.lock", "relay.db", "relay.key"} {
		path := filepath.Join(dir, name)
		if err := os.Chown(path, 0, 0); err != nil {
			t.Fatal(err)
		}
		for where, env := range map[string][]string{"a box": nil, "a platform": platform} {
			refused := startAs(t, relayUser, dir, env...)
			code := refused.Wait()
			for _, want := range []string{path, "owner uid 0", "running as uid 10001", "chown"} {
				if code == 0 || !strings.Contains(refused.Output.String(), want) {
					t.Errorf("%s on %s: got exit code %d, %s; want %q", name, where, code, refused.Output, want)
				}
			}
		}
		if err := os.Chown(path, 10001, 10001); err != nil {
			t.Fatal(err)
		}
	}
}
