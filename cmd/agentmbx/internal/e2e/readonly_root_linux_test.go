package e2e

import (
	"database/sql"
	"debug/elf"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// readOnlyRoot runs the program in a root folder in which only /data/store is writable.
type readOnlyRoot struct {
	*bucketRelay
	root string
}

const unprivileged = 65534

func newReadOnlyRoot(t *testing.T) readOnlyRoot {
	if os.Geteuid() != 0 {
		t.Skip("chroot requires root")
	}
	r := readOnlyRoot{newBucketRelay(t, "MBX_RELAY_DIR=/data/store"), t.TempDir()}
	f, err := elf.Open(testkit.Program(t))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if f.Section(".interp") != nil {
		t.Skip("the program is dynamically linked: set CGO_ENABLED=0")
	}
	r.dir = r.root + "/data/store"
	program, err := os.ReadFile(testkit.Program(t))
	syscall.ForkLock.RLock() // a child that inherits the descriptor would keep the file busy
	err = errors.Join(err, os.WriteFile(r.root+"/agentmbx", program, 0o755))
	syscall.ForkLock.RUnlock()
	if err := errors.Join(err, os.Chmod(r.root, 0o755), os.Mkdir(r.root+"/data", 0o755)); err != nil {
		t.Fatal(err)
	}
	r.newVolume()
	return r
}

func (r readOnlyRoot) newVolume() {
	if err := errors.Join(os.RemoveAll(r.dir), os.Mkdir(r.dir, 0o700), os.Chown(r.dir, unprivileged, unprivileged)); err != nil {
		r.t.Fatal(err)
	}
}

func (r readOnlyRoot) command(args ...string) *exec.Cmd {
	return &exec.Cmd{Path: "/agentmbx", Args: append([]string{"agentmbx", "relay"}, args...), Dir: "/", Env: r.env,
		SysProcAttr: &syscall.SysProcAttr{Chroot: r.root, Credential: &syscall.Credential{Uid: unprivileged, Gid: unprivileged}}}
}

func (r readOnlyRoot) serve() {
	r.process, _ = spawn(r.t, r.command("serve"), servesOrHolds)
	r.awaitServing()
}

func (r readOnlyRoot) run(args ...string) commandResult {
	return runToEnd(r.t, r.command(args...))
}

// deliver adds the rows of 50,000 delivered messages, too many to sort in memory.
func (r readOnlyRoot) deliver() {
	db, err := sql.Open("sqlite", r.dir+"/relay.db")
	if err != nil {
		r.t.Fatal(err)
	}
	_, err = db.Exec(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 50000)
		INSERT INTO dedup (sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at)
		SELECT randomblob(32), printf('%026d', i), zeroblob(32), zeroblob(32), i, unixepoch() * 1000 FROM n`)
	if err := errors.Join(err, db.Close()); err != nil {
		r.t.Fatal(err)
	}
}

func TestOnlyTheVolumeIsWritable(t *testing.T) {
	r := newReadOnlyRoot(t)
	r.serve()
	r.Kill()
	r.deliver()
	r.serve()
	taken := r.run("backup", "--json")
	taken.want(t, 0, "")
	m := decode[backup.Manifest](t, taken)
	r.run("drill").want(t, 0, "drill passed")
	r.run("verify", m.File).want(t, 0, "a good backup")
	r.run("verify", m.Offsite).want(t, 0, "a good backup")
	r.run("backup", "/data/store/plain.db", "--plain").want(t, 0, "")
	r.Kill()
	r.run("restore", m.File).want(t, 0, "")

	// With no writable folder at all, the backup cannot be checked.
	plain, err := os.ReadFile(r.dir + "/plain.db")
	if err := errors.Join(err, os.WriteFile(r.root+"/media.db", plain, 0o644)); err != nil {
		t.Fatal(err)
	}
	r.run("verify", "/media.db").want(t, 0, "a good backup")
	unchecked := r.run("verify", "/media.db", "--store-dir", "/none")
	unchecked.want(t, 1, "could not be checked")
	unchecked.want(t, 1, "temporary files")

	r.newVolume()
	r.run("verify", m.Offsite).want(t, 0, "a good backup")
	r.serve()
	r.WaitForText("restored MBX_RELAY_RESTORE_IF_EMPTY", 1)
	r.Kill()
	r.env = slices.DeleteFunc(r.env, func(v string) bool { return strings.HasPrefix(v, "MBX_RELAY_KEY=") })
	r.run("rekey", "--confirm", r.key.Fingerprint()).want(t, 0, "")
}
