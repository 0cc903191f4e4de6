package e2e

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// runAs runs a host command as a user, or as root if who is nil, and requires exit code 0.
func runAs(t *testing.T, who *syscall.Credential, home, args string) {
	t.Helper()
	cmd := program(t, append(strings.Fields(args), "--home", home)...)
	cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: who}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s as %+v: %v\n%s", args, who, err, out)
	}
}

// writingCommands create or replace every kind of file in a home that needs no relay.
var writingCommands = []string{
	"send owner --subject s --body b", "inbox --wait --notify", "mailbox add reviewer", "mailbox remove reviewer",
	"daemon --once", "rotate-key", "relay unset", "pair", "prune --older-than 1s", "doctor --clear-clone",
}

func TestRootLeavesTheHomeToItsOwner(t *testing.T) {
	t.Parallel()
	top := relayUserFolder(t)
	home := filepath.Join(top, "new", "home")
	wantOwned := func(after string) {
		t.Helper()
		err := filepath.Walk(top, func(path string, fi fs.FileInfo, err error) error {
			if err == nil && fi.Sys().(*syscall.Stat_t).Uid != relayUser.Uid {
				t.Errorf("after %s: %s belongs to root", after, strings.TrimPrefix(path, top))
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, args := range append([]string{"init --name alpha"}, writingCommands...) {
		runAs(t, nil, home, args)
		wantOwned(args)
	}

	// A killed daemon leaves the WAL behind, and doctor then opens it read-only.
	daemon, _ := spawn(t, program(t, "daemon", "--no-lan", "--home", home), daemonReady)
	daemon.Kill()
	wantOwned("a killed daemon")
	if err := os.Remove(filepath.Join(home, "host.db-shm")); err != nil {
		t.Fatal(err)
	}
	runAs(t, nil, home, "doctor")
	wantOwned("doctor")
	for _, args := range writingCommands {
		runAs(t, relayUser, home, args)
	}
}

// Root owns the folder of an fsGroup volume, so the folder does not show whose home it is.
func TestOtherUsersLeaveAGroupHomeUsable(t *testing.T) {
	t.Parallel()
	for _, uid := range []uint32{0, relayUser.Uid + 1} {
		home := relayUserFolder(t)
		if err := errors.Join(os.Chown(home, 0, int(relayUser.Gid)), os.Chmod(home, fs.ModeSetgid|0o770)); err != nil {
			t.Fatal(err)
		}
		runAs(t, relayUser, home, "init --name alpha")
		for _, name := range []string{"config.json", "keys.json", "host.db"} { // as the next mount does
			if err := os.Chmod(filepath.Join(home, name), 0o660); err != nil {
				t.Fatal(err)
			}
		}
		for _, who := range []*syscall.Credential{{Uid: uid, Gid: uid, Groups: []uint32{relayUser.Gid}}, relayUser} {
			for _, args := range []string{"daemon --once", "rotate-key", "relay unset"} {
				runAs(t, who, home, args)
			}
		}
	}
}
