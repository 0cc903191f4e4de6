package e2e

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// TestTortureRestores has three hosts exchange mail through one relay and rotate their
// keys. Meanwhile the relay, backups and restores are killed, and the store is lost or
// replaced by backups and rollback copies. It checks that:
//   - Every message arrives exactly once. Its sender gets the receipt, unless that was
//     lost with a replaced store.
//   - Every restore or new store has a new epoch, and nothing else changes the epoch.
//   - A revoked host stays revoked, unless the store was lost and its replacement
//     lacked the revocation.
//   - Every remaining backup verifies, and no temporary files remain.
//
//test:crash
func TestTortureRestores(t *testing.T) {
	if testing.Short() {
		t.Skip("long kill run: see make torture")
	}
	t.Parallel()
	seed := uint64(envInt(t, "MBX_TORTURE_SEED", int(time.Now().UnixNano()&0x7fffffff)))
	x := newTorture(t, rand.New(rand.NewPCG(seed, 5)))
	rounds := max(envInt(t, "MBX_TORTURE_ROUNDS", 1), len(x.recoveryScenarios())) // every scenario at least once
	t.Logf("MBX_TORTURE_SEED=%d MBX_TORTURE_ROUNDS=%d", seed, rounds)

	stop := make(chan struct{})
	var senders sync.WaitGroup
	for i, h := range x.hosts {
		r := rand.New(rand.NewPCG(x.rnd.Uint64(), 6))
		others := slices.Delete(slices.Clone(x.hosts), i, i+1)
		senders.Go(func() { h.sendAll(others, r, stop) })
	}
	stopSenders := sync.OnceFunc(func() { close(stop); senders.Wait() })
	defer stopSenders()
	var deck []func()
	for round := range rounds {
		if len(deck) == 0 { // run every scenario before repeating any
			deck = x.recoveryScenarios()
			x.rnd.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
		}
		x.round = round
		x.backUpAndRotate()
		x.stop()
		deck[0]()
		deck = deck[1:]
		x.announceRotation()
		if t.Failed() {
			break
		}
	}
	stopSenders()
	x.awaitIdle(3 * time.Minute)
	x.wantEachMessageOnce()
	x.wantOnlyGoodBackups()
	t.Logf("did %v", x.counts)
}

// torture holds a relay, its hosts and the state that the test expects them to have.
type torture struct {
	t           *testing.T
	rnd         *rand.Rand
	round       int
	hosts       []*tortureHost
	revokedHost *bareHost

	dir, at     string
	unprunedDir string // holds backups to named files, which are never pruned
	oldest      string // a backup from before revokedHost was revoked
	relay       *process

	epoch               string            // the store's epoch; "" if there is no store
	since               time.Time         // when that epoch was first seen
	epochs              map[string]bool   // every epoch seen so far
	revoked             bool              // the store has revokedHost's revocation
	interruptedRestore  string            // the backup of a killed restore that may have taken effect
	used                map[string]string // MBX_RELAY_RESTORE_FROM paths: "done", or "in doubt" after a lost store
	pendingAnnouncement func()            // delivers the last rotation to the other hosts
	counts              map[string]int
}

// tortureHost is a host whose daemon runs as a separate process.
type tortureHost struct {
	*homeDir
	host *host.Host // opened alongside the daemon, as a command would
	rw   *sql.DB
	sent map[string]sentMessage
}

// sentMessage is a message that Host.Send accepted.
type sentMessage struct {
	to string // the recipient host's name
	at time.Time
}

func newTorture(t *testing.T, rnd *rand.Rand) *torture {
	x := &torture{t: t, rnd: rnd, dir: t.TempDir(), unprunedDir: t.TempDir(), at: net.JoinHostPort("127.0.0.1", quietPort(t)),
		revokedHost: newClient("gone"), epochs: map[string]bool{}, used: map[string]string{}, counts: map[string]int{}}
	for _, name := range []string{"home", "work", "shed"} {
		x.hosts = append(x.hosts, newTortureHost(t, name))
	}
	for i, printed := range x.hosts[:2] {
		addr := lanAddr.FindStringSubmatch(printed.start("--lan-bind", "127.0.0.1", "--lan-port", quietPort(t)))
		for _, joins := range x.hosts[i+1:] {
			joinHomes(t, printed.homeDir, joins.homeDir, addr[1], "127.0.0.1:1")
		}
		printed.daemon.Stop()
	}
	x.serve() // also enrols revokedHost
	for _, h := range x.hosts {
		if _, err := h.host.SetRelay(t.Context(), x.relay.url, ""); err != nil {
			t.Fatal(err)
		}
		h.start("--no-lan")
	}
	x.oldest = filepath.Join(x.unprunedDir, "oldest.db")
	x.backup(x.oldest)
	x.stop()
	x.serve()
	return x
}

func newTortureHost(t *testing.T, name string) *tortureHost {
	h := &tortureHost{homeDir: newHome(t, name), sent: map[string]sentMessage{}}
	var err error
	if h.host, err = host.Open(t.Context(), host.Options{Home: h.dir, Version: cmdutil.Version}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.host.Close() })
	if h.rw, err = sql.Open("sqlite", "file:"+filepath.Join(h.dir, "host.db")+"?mode=rw&_pragma=busy_timeout(10000)"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.rw.Close() })
	return h
}

// sendAll sends a message to a random other host every 100 ms until stop is closed.
func (h *tortureHost) sendAll(others []*tortureHost, r *rand.Rand, stop <-chan struct{}) {
	pace := time.NewTicker(100 * time.Millisecond)
	defer pace.Stop()
	for n := 0; ; n++ {
		select {
		case <-stop:
			return
		case <-pace.C:
		}
		to := others[r.IntN(len(others))]
		subject := fmt.Sprintf("%s %d", h.name, n)
		m, err := h.host.Send(context.Background(), host.Draft{To: []string{"owner@" + to.name}, Subject: subject, Body: "the body of " + subject})
		if err != nil {
			h.t.Errorf("%s sends: %v", h.name, err)
			return
		}
		h.sent[m.ID] = sentMessage{to.name, time.Now()}
	}
}

// skipBackoff makes the host's retries due now. The backoff doubles after each failure, so
// with the relay down half of the time it would grow to hours.
func (h *tortureHost) skipBackoff() {
	h.t.Helper()
	for _, table := range []string{"outbox", "receipts_out"} {
		if _, err := h.rw.Exec("UPDATE " + table + " SET next_at = 0 WHERE next_at > 0"); err != nil {
			h.t.Fatalf("%s: %v", h.name, err)
		}
	}
}

// recoveryScenarios returns the ways to bring back a stopped relay. Each leaves the relay serving.
func (x *torture) recoveryScenarios() []func() {
	named := func(name string, do func()) func() {
		return func() {
			x.t.Logf("round %d: %s", x.round, name)
			do()
		}
	}
	return []func(){
		named("start again", func() { x.serve() }),
		named("restore the oldest", func() { x.restore(x.oldest); x.serve() }),
		named("restore, killed, then serve", func() { x.killedRestore(x.pick()); x.serve() }),
		named("restore, killed, then another", func() { x.killedRestore(x.pick()); x.restore(x.pick()); x.serve() }),
		named("restore, and go back", x.undoRestore),
		named("lose the store, restore", func() { x.loseStore(); x.restore(x.pick()); x.serve() }),
		named("lose the store, restore, killed, then serve", func() { x.loseStore(); x.killedRestore(x.pick()); x.serveAfterKill() }),
		named("lose the store, restore, killed, then another", func() {
			x.loseStore()
			x.killedRestore(x.pick())
			x.restore(x.pick())
			x.serve()
		}),
		named("restore with a restart", func() { x.restoreRunning(false) }),
		named("restore with a restart, killed", func() { x.restoreRunning(true) }),
		named("MBX_RELAY_RESTORE_FROM", func() { x.restoreFrom(false) }),
		named("MBX_RELAY_RESTORE_FROM, killed", func() { x.restoreFrom(true) }),
		named("lose the store, MBX_RELAY_RESTORE_FROM", func() { x.loseStore(); x.restoreFrom(x.rnd.IntN(2) == 0) }),
	}
}

// backUpAndRotate takes backups, interrupts some of them, and sometimes rotates a host's keys.
func (x *torture) backUpAndRotate() {
	x.t.Helper()
	for _, h := range x.hosts {
		h.skipBackoff()
	}
	if x.rnd.IntN(3) == 0 {
		x.rotate()
	}
	if x.rnd.IntN(3) == 0 {
		x.backup(filepath.Join(x.unprunedDir, fmt.Sprintf("round %d.db", x.round)))
	}
	if x.rnd.IntN(2) == 0 {
		x.killedBackup()
	} else {
		x.backup("")
	}
}

// stop kills the relay, or sometimes stops it cleanly. It then revokes revokedHost if the
// store lacks that revocation.
func (x *torture) stop() {
	x.t.Helper()
	if x.rnd.IntN(4) > 0 {
		x.relay.Kill()
	} else {
		x.relay.Stop()
	}
	if !x.revoked {
		x.revoke()
	}
}

// revoke revokes revokedHost directly in the stopped store.
func (x *torture) revoke() {
	x.t.Helper()
	s, err := sqlite.Open(x.t.Context(), sqlite.Options{Dir: x.dir, LockWait: 10 * time.Second})
	if err != nil {
		x.t.Fatal(err)
	}
	err = s.Update(x.t.Context(), func(tx store.Tx) (err error) {
		_, err = tx.Revoke(x.revokedHost.Pub(), time.Now())
		return err
	})
	if err := errors.Join(err, s.Close()); err != nil {
		x.t.Fatal(err)
	}
	x.revoked = true
}

// serve starts the relay, then checks its epoch and whether it refuses revokedHost.
func (x *torture) serve(env ...string) {
	x.t.Helper()
	p := serveAt(x.t, x.dir, x.at, env...)
	x.relay = p
	x.recordEpoch(p.epoch)
	want := enrolment{challenge: 200, enrol: 200}
	if x.revoked {
		want.enrol = 403
	}
	if got, err := x.revokedHost.tryEnrol(p.url, nil); err != nil || got != want {
		x.t.Errorf("round %d: the host that was revoked %v enrols: got %+v, %v; want %+v", x.round, x.revoked, got, err, want)
	}
	if _, code, err := x.revokedHost.pull(p.url, 0, ""); err != nil || (code == 200) == x.revoked {
		x.t.Errorf("round %d: the host that was revoked %v pulls: got %d, %v", x.round, x.revoked, code, err)
	}
	for _, h := range x.hosts {
		if h.daemon != nil {
			h.skipBackoff()
		}
	}
}

// recordEpoch checks and records the store's epoch. It may change only after a restore or
// the loss of the store, and never to an earlier value.
func (x *torture) recordEpoch(epoch string) {
	x.t.Helper()
	if epoch == x.epoch && epoch != "" {
		if x.interruptedRestore != "" {
			x.counts["cut off before the swap"]++
		}
		x.interruptedRestore = ""
		return
	}
	switch {
	case x.epoch != "" && x.interruptedRestore == "":
		x.t.Fatalf("round %d: got epoch %q; want %q, nothing was restored", x.round, epoch, x.epoch)
	case x.epochs[epoch]:
		x.t.Fatalf("round %d: the epoch %q is back", x.round, epoch)
	}
	x.revoked = x.revoked && x.epoch != ""
	if !x.revoked && x.interruptedRestore != "" {
		x.revoked = x.backupHasRevocation(x.interruptedRestore)
	}
	if x.epoch != "" {
		x.counts["replaced"]++
	}
	x.epoch, x.interruptedRestore, x.since = epoch, "", time.Now()
	x.epochs[epoch] = true
}

// backupHasRevocation reports whether revokedHost is revoked in the backup.
func (x *torture) backupHasRevocation(file string) bool {
	x.t.Helper()
	f, err := sqlite.OpenFile(file, "")
	if err != nil {
		x.t.Fatal(err)
	}
	defer f.Close()
	var e store.Enrolment
	err = f.View(func(r store.Reader) (err error) { e, err = r.Enrolment(x.revokedHost.Pub()); return err })
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		x.t.Fatal(err)
	}
	return !e.Live()
}

// backups returns every restorable file, including rollback copies.
func (x *torture) backups() []string {
	x.t.Helper()
	return slices.Concat(x.filesWithManifests(filepath.Join(x.dir, "backups")), x.rollbackCopies(), x.filesWithManifests(x.unprunedDir))
}

// rollbackCopies returns the replaced stores. A restore that is killed while it removes an old
// one can leave its manifest, but only when three others are kept.
func (x *torture) rollbackCopies() []string {
	x.t.Helper()
	listed := x.filesWithManifests(filepath.Join(x.dir, "rollback"))
	kept := slices.DeleteFunc(slices.Clone(listed), func(file string) bool {
		_, err := os.Lstat(file)
		return errors.Is(err, fs.ErrNotExist)
	})
	if len(kept) < min(len(listed), 3) {
		x.t.Fatalf("round %d: of the rollback copies %q, only %q exist", x.round, listed, kept)
	}
	return kept
}

func (x *torture) filesWithManifests(dir string) (files []string) {
	x.t.Helper()
	manifests, err := filepath.Glob(filepath.Join(dir, "*.db.json"))
	if err != nil {
		x.t.Fatal(err)
	}
	for _, m := range manifests {
		files = append(files, strings.TrimSuffix(m, ".json"))
	}
	return files
}

func (x *torture) pick() string {
	x.t.Helper()
	if x.rnd.IntN(4) == 0 {
		return x.oldest
	}
	files := x.backups()
	return files[x.rnd.IntN(len(files))]
}

// run runs a relay command that must succeed, and decodes its JSON output into facts.
func (x *torture) run(facts any, args ...string) {
	x.t.Helper()
	code, stdout, stderr := command(x.t, nil, append([]string{"relay"}, append(args, "--store-dir", x.dir, "--json")...)...)
	if code != 0 {
		x.t.Fatalf("round %d: %q: exit %d: %s", x.round, args, code, stderr)
	}
	if err := json.Unmarshal([]byte(stdout), facts); err != nil {
		x.t.Fatalf("round %d: %q: %v: %s", x.round, args, err, stdout)
	}
}
