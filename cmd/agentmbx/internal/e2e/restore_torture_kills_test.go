package e2e

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// backup takes a backup through the running relay. It retries while another backup runs,
// such as the automatic one after a restore.
func (x *torture) backup(file string) {
	x.t.Helper()
	args := []string{"relay", "backup", "--store-dir", x.dir}
	if file != "" {
		args = append(args, file)
	}
	testkit.WaitUntil(x.t, "a backup", func() bool {
		code, _, stderr := command(x.t, nil, args...)
		if code != 0 && !(code == cmdutil.CodeRefused && strings.Contains(stderr, "is running")) {
			x.t.Fatalf("round %d: backup: exit %d: %s", x.round, code, stderr)
		}
		return code == 0
	})
	x.counts["backup"]++
}

// killedBackup starts a backup and kills either the relay or the command. If only the
// command is killed, the relay finishes the backup.
func (x *torture) killedBackup() {
	x.t.Helper()
	x.backup("") // waits out the automatic backup after a restore
	cmd := program(x.t, "relay", "backup", "--store-dir", x.dir)
	begun := func() bool {
		partial, _ := filepath.Glob(filepath.Join(x.dir, "backups", "*.partial"))
		return len(partial) > 0
	}
	if x.rnd.IntN(3) == 0 {
		x.killMidway(cmd, begun, func() { _ = cmd.Process.Kill() })
		return
	}
	x.killMidway(cmd, begun, x.relay.Kill)
	x.serve()
}

// killMidway runs cmd and calls kill after a random delay, counted either from its start or
// from when begun returns true. It reports whether cmd succeeded first.
func (x *torture) killMidway(cmd *exec.Cmd, begun func() bool, kill func()) (done bool) {
	x.t.Helper()
	p := launch(x.t, cmd)
	within := 400 * time.Millisecond
	if x.rnd.IntN(4) > 0 {
		within = 60 * time.Millisecond
		look := time.NewTicker(time.Millisecond)
		defer look.Stop()
		for !begun() && !p.isServing() { // a relay may start serving without begun ever being true
			select {
			case <-p.Done:
				kill()
				return p.Err == nil
			case <-look.C:
			}
		}
	}
	select {
	case <-p.Done:
		kill()
		return p.Err == nil
	case <-time.After(time.Duration(x.rnd.Int64N(int64(within)))):
	}
	kill()
	x.counts["killed"]++
	if p.Wait() == cmdutil.CodeUsage {
		x.t.Errorf("%q: %v: %s", cmd.Args, p.Err, p.Output)
	}
	return p.Err == nil
}

// loseStore deletes the store, sometimes leaving its -wal and -shm files.
func (x *torture) loseStore() {
	x.t.Helper()
	names := []string{"relay.db", "relay.db-wal", "relay.db-shm"}
	if x.rnd.IntN(3) == 0 {
		names = names[:1]
	}
	for _, name := range names {
		if err := os.Remove(filepath.Join(x.dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			x.t.Fatal(err)
		}
	}
	x.epoch, x.revoked = "", false
	for path := range x.used {
		x.used[path] = "in doubt"
	}
}

// restore restores a backup and checks the epochs that the command reports.
func (x *torture) restore(file string) (r restore.Receipt) {
	x.t.Helper()
	x.run(&r, "restore", file)
	if r.From != "" {
		x.recordEpoch(r.From)
	} else if x.epoch != "" || x.interruptedRestore != "" {
		x.t.Errorf("round %d: restore found no store; want that of epoch %q", x.round, x.epoch)
	}
	x.interruptedRestore = file
	x.recordEpoch(r.To)
	return r
}

// killedRestore starts a restore and kills it, so the store may or may not have been replaced.
func (x *torture) killedRestore(file string) {
	x.t.Helper()
	cmd := program(x.t, "relay", "restore", "--store-dir", x.dir, file)
	begun := func() bool {
		_, err := os.Lstat(filepath.Join(x.dir, "restore.partial"))
		return err == nil
	}
	done := x.killMidway(cmd, begun, func() { _ = cmd.Process.Kill() })
	x.interruptedRestore = file
	if exists, err := sqlite.Exists(x.dir); err != nil || done && !exists {
		x.t.Fatalf("the store: %v, %v", exists, err)
	} else if !exists {
		x.interruptedRestore = "" // the restore did not take effect
	}
}

// serveAfterKill starts the relay after a killed restore of a lost store. If the restore
// left restore.partial but no store, the relay must refuse to start until the operator
// restores again or removes that folder.
func (x *torture) serveAfterKill() {
	x.t.Helper()
	work := filepath.Join(x.dir, "restore.partial")
	exists, err := sqlite.Exists(x.dir)
	if err != nil {
		x.t.Fatal(err)
	}
	if _, err := os.Lstat(work); err == nil && !exists {
		p := start(x.t, x.dir)
		if code := p.Wait(); code != cmdutil.CodeRefused || !strings.Contains(p.Output.String(), "it was interrupted") {
			x.t.Errorf("round %d: serve: got %d, %q; want 3", x.round, code, p.Output)
		}
		x.counts["refused to serve"]++
		if x.rnd.IntN(2) == 0 {
			x.restore(x.pick())
		} else if err := os.RemoveAll(work); err != nil {
			x.t.Fatal(err)
		}
	}
	if x.epoch == "" && !exists { // starting empty beside backups requires the operator's consent
		x.counts["started empty"]++
		x.serve("MBX_RELAY_INIT=true")
		return
	}
	x.serve()
}

// undoRestore restores a backup, sometimes runs the relay, and then restores the rollback copy.
func (x *torture) undoRestore() {
	x.t.Helper()
	first := x.restore(x.pick())
	if x.rnd.IntN(2) == 0 {
		x.serve()
		x.stop()
	}
	if x.rnd.IntN(2) == 0 {
		x.killedRestore(first.Rollback)
	}
	if _, err := os.Lstat(first.Rollback); err != nil {
		x.t.Fatalf("round %d: the rollback copy: %v", x.round, err)
	}
	x.restore(first.Rollback)
	x.serve()
}

// restoreRunning starts the relay, and has it restart and restore. If killed is set, the relay is
// killed midway and started again. The waiting command must report whether the store was replaced,
// and a later start must not restore again.
func (x *torture) restoreRunning(killed bool) {
	x.t.Helper()
	x.serve()
	x.backup("") // waits out the automatic backup after a restore, which could prune the file
	file, was := x.pick(), x.epoch
	x.interruptedRestore = file
	restore := launch(x.t, program(x.t, "relay", "restore", "--store-dir", x.dir, file, "--restart", "--yes"))
	if killed {
		x.relay.WaitForText("restarting to restore", 1)
		<-time.After(time.Duration(x.rnd.Int64N(int64(200 * time.Millisecond))))
		x.relay.Kill()
		x.serve()
	}
	succeeded := restore.Wait() == 0
	x.stop()
	x.serve()
	if replaced := x.epoch != was; replaced != succeeded {
		x.t.Errorf("round %d: the store was replaced: %t, but the command ended with %v: %s", x.round, replaced, restore.Err, restore.Output)
	}
	if succeeded || !killed {
		wantSubstrings(x.t, restore.Output.String(), was+" -> "+x.epoch)
	}
}

// restoreFrom starts the relay twice with MBX_RELAY_RESTORE_FROM. The second start must not
// restore again. If killed is set, an extra start before these is killed midway.
func (x *torture) restoreFrom(killed bool) {
	x.t.Helper()
	file := x.pick()
	env := "MBX_RELAY_RESTORE_FROM=" + file
	was := x.epoch
	if killed {
		ip, port, _ := net.SplitHostPort(x.at)
		cmd := program(x.t, "relay", "serve", "--store-dir", x.dir, "--bind", ip, "--port", port)
		cmd.Env = append(cmd.Env, env)
		x.killMidway(cmd, func() bool {
			_, err := os.Lstat(filepath.Join(x.dir, "restore.partial"))
			return err == nil
		}, func() { _ = cmd.Process.Kill() })
	}
	if was == "" || x.used[file] != "done" {
		x.interruptedRestore = file
	}
	x.serve(env)
	if was == x.epoch && x.used[file] == "" {
		x.t.Errorf("round %d: got epoch %s still; want %s restored", x.round, was, file)
	}
	x.used[file] = "done"
	x.stop()
	x.serve(env) // recordEpoch checks that the epoch is unchanged
}
