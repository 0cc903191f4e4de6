package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const (
	incidentVolumeMiB = 64
	tightSpace        = 8 << 20 // with fewer spare bytes, a command may fail for lack of space
	incidentKeep      = 3
)

var quickIncidentSeeds = []int{14, 15, 24}

// The quick seeds must reach these situations between them.
const (
	mailPreserved     = "a restore keeps mail whose sender has gone"
	mailSalvaged      = "a restore keeps mail of a damaged store"
	mailLeftOut       = "a restore has no space for newer mail"
	restoreUndone     = "a restore is undone"
	checkedWhenTight  = "a backup is checked on a tight volume"
	restoredWhenTight = "a restore leaves less space than the relay keeps for mail"
)

// TestAccessModelInAnIncident has an operator try backups, plans, drills, restores and undos on a
// small volume, with damaged files and senders that vanish. In addition to the rules of
// TestAccessModel, it checks after each step that:
//
//   - accepted mail is queued once and in order until it is received, unless a restore said that it had no space;
//   - no backup has gone, unless the step was new mail or a backup that the operator asked for.
//
//test:gate
func TestAccessModelInAnIncident(t *testing.T) {
	t.Parallel()
	testkit.SmallVolume(t, 1) // skips the test if no seed could mount its volume
	if seeds := seedsFromEnvironment(t); seeds != nil {
		runSeedsWith(t, t.Name(), seeds, runIncident)
		return
	}
	wantReached(t, runSeedsWith(t, t.Name(), quickIncidentSeeds, runIncident),
		mailPreserved, mailSalvaged, mailLeftOut, restoreUndone, checkedWhenTight, restoredWhenTight)
}

// incident is a scenario in which no sender pushes its mail again.
type incident struct {
	*scenario
	pending  []*modelMail // accepted and not yet received, oldest first
	files    []string     // the backups that must exist
	damaged  []string     // those of them that cannot be restored
	replaced string       // the store that the last restore replaced, or ""
	first    string       // the store from before the first restore, or ""
	leftOut  int64        // items for which this step's restore had no space
	tight    bool
}

var incidentSteps = []func(*incident) bool{
	(*incident).sendAndVanish, (*incident).sendAndVanish, (*incident).sendAndVanish,
	(*incident).receive, (*incident).revokeSender, (*incident).addBackup, (*incident).damageBackup,
	(*incident).checkBackup, (*incident).checkBackup,
	(*incident).restoreBackup, (*incident).restoreBackup, (*incident).restoreOverDamage, (*incident).undoRestore,
	(*incident).tightenVolume, (*incident).tightenVolume,
}

func runIncident(s *scenario) {
	in := &incident{scenario: s}
	s.relay = newModelRelay(s.t, false, false)
	s.relay.dir, s.relay.keep = filepath.Join(testkit.SmallVolume(s.t, incidentVolumeMiB), "store"), incidentKeep
	s.prepare(approvalAuthority)
	s.authority = s.pick([]string{openAuthority, approvalAuthority})
	s.launchAndSettle()
	for range incidentKeep { // the first one knows no host
		in.addBackup()
		s.check()
		in.sendAndVanish()
	}
	for i := range 14 {
		s.events = append(s.events, fmt.Sprint("step ", i+1))
		in.tight = in.tight || in.spareBytes() < tightSpace // replaced stores can fill the volume too
		for !s.pick(incidentSteps)(in) {
		}
		s.relay.awaitIdle()
		in.checkFiles()
		if in.spareBytes() < -3<<20 { // the next mail or enrolment might be refused
			in.freeSpace()
		}
		s.check()
		in.checkMail()
	}
}

func (in *incident) checkMail() {
	queued := in.queuedMail()
	kept := matching(in.pending, func(m *modelMail) bool { return slices.Contains(queued, m) })
	if int64(len(in.pending)-len(kept)) <= in.leftOut {
		in.pending = kept
	}
	in.leftOut = 0

	var got, want []int
	seen := map[string]bool{}
	for _, it := range in.deliverable() {
		number := in.mailNumber(it.ID)
		if seen[it.ID] {
			in.t.Fatalf("message %d is queued twice", number)
		}
		seen[it.ID] = true
		if slices.Contains(in.pending, in.mail[number]) { // a backup also brings back received mail, which hosts drop
			got = append(got, number)
		}
	}
	for _, m := range in.pending {
		want = append(want, in.mailNumber(m.id))
	}
	if !slices.Equal(got, want) {
		in.t.Fatalf("got the messages %v; want %v", got, want)
	}
}

func (in *incident) checkFiles() {
	if in.spareBytes() < 0 {
		// The relay's process reports nothing when it decides to keep its backups, so there is no
		// condition to wait for. It decides at least once a second while space is this short.
		time.Sleep(time.Second)
	}
	now := in.listBackups()
	for _, file := range in.files {
		if !slices.Contains(now, file) {
			in.t.Fatalf("the backup %s was removed:\n%s", filepath.Base(file), in.relay.online("log", "--op", "backup-prune").out)
		}
	}
	in.files = now
	if _, err := os.Stat(in.first); in.first != "" && err != nil {
		in.t.Fatalf("the store from before the first restore: %v", err)
	}
}

func (in *incident) listBackups() []string {
	return testkit.Must(filepath.Glob(filepath.Join(in.relay.dir, "backups", "relay-*.age")))
}

func (in *incident) ballastFile() string { return filepath.Join(filepath.Dir(in.relay.dir), "ballast") }

// spareBytes returns the free space above the level at which the relay removes backups for mail.
func (in *incident) spareBytes() int64 {
	free, disk, err := safefile.Space(in.relay.dir)
	testkit.NoError(in.t, err)
	return free - backup.MailSpace(disk)
}

// tightenVolume leaves so little space that any copy of the store takes the volume below that level.
func (in *incident) tightenVolume() bool {
	size := in.spareBytes() - 1<<20
	if in.tight || size <= 0 {
		return false
	}
	in.logf("the volume becomes tight")
	testkit.NoError(in.t, os.WriteFile(in.ballastFile(), make([]byte, size), 0o600))
	in.tight = true
	return true
}

// allowRemovals follows a step whose mail may cost backups if space is short.
func (in *incident) allowRemovals() {
	if in.tight {
		in.freeSpace()
	}
}

// freeSpace also restarts the relay, so that no late removal is blamed on the next step.
func (in *incident) freeSpace() {
	in.logf("free space")
	testkit.NoError(in.t, os.RemoveAll(in.ballastFile()))
	if in.spareBytes() < tightSpace {
		in.logf("remove the replaced stores")
		in.relay.online("backups", "prune", "--replaced", "--yes").want(in.t, 0, "")
		in.first, in.replaced = "", ""
	}
	in.stop()
	in.launchAndSettle()
	in.files, in.tight = in.listBackups(), false
}

// sendAndVanish has a new host send mail, like a CI job.
func (in *incident) sendAndVanish() bool {
	in.addHost()
	h := in.hosts[len(in.hosts)-1]
	h.gone = true
	testkit.Succeeds(in.t, "enrol", in.enrolKey(h.current(), ""))
	body := strings.Repeat("x", in.scenario.pick([]int{10, 200_000, 200_000}))
	for range 1 + in.rand.IntN(4) {
		id, sealed := h.current().Envelope(in.recipient.current().Host, "subject", body)
		m := &modelMail{id, sealed, h.current()}
		results, err := in.push(m.sender, m)
		if err != nil || results[0].Status != "accepted" {
			in.t.Fatalf("push: got %+v, %v", results, err)
		}
		in.logf("%s sends message %d, of %d bytes", m.sender, len(in.mail), len(sealed))
		in.mail, in.pending = append(in.mail, m), append(in.pending, m)
	}
	in.allowRemovals()
	return true
}

// receive acks a part of the recipient's queue.
func (in *incident) receive() bool {
	items := in.deliverable()
	if len(items) == 0 {
		return false
	}
	items = items[:1+in.rand.IntN(len(items))]
	in.logf("receive %d messages", len(items))
	_, err := in.relay.client.Ack(in.t.Context(), in.recipient.current().caller(), in.relay.status().Epoch, items[len(items)-1].Seq)
	testkit.Succeeds(in.t, "ack", err)
	for _, it := range items {
		in.pending = matching(in.pending, func(m *modelMail) bool { return m.id != it.ID })
	}
	return true
}

// revokeSender revokes a sender as stolen. A restore may have kept nothing of it but its mail.
func (in *incident) revokeSender() bool {
	sent := in.scenario.pick(in.pending)
	if sent == nil {
		return false
	}
	in.logf("revoke %s as stolen", sent.sender)
	in.act(true, "hosts", "revoke", sent.sender.Pub().String(), "--stolen")
	in.model.add(fact{kind: factRevoked, key: sent.sender})
	for _, m := range matching(in.pending, func(m *modelMail) bool { return m.sender == sent.sender }) {
		in.model.add(fact{kind: factWithheld, key: in.recipient.current(), text: m.id})
	}
	in.pending = matching(in.pending, in.model.mustDeliver)
	in.allowRemovals() // a hold copies the mail
	return true
}

// addBackup takes a backup, which must name every older one that it removes.
func (in *incident) addBackup() bool {
	in.logf("take a backup")
	in.allowRemovals()
	manifest := in.relay.backUp()
	removed := slices.Concat(manifest.Pruned, manifest.Removed)
	in.files = matching(in.files, func(file string) bool { return !slices.Contains(removed, file) })
	in.files = append(in.files, manifest.File)
	return true
}

func (in *incident) goodBackups() []string {
	return matching(in.files, func(file string) bool { return !slices.Contains(in.damaged, file) })
}

func (in *incident) damageBackup() bool {
	good := in.goodBackups()
	if len(good) < 2 {
		return false
	}
	file := in.scenario.pick(good)
	in.logf("damage %s", filepath.Base(file))
	f := testkit.Must(os.OpenFile(file, os.O_WRONLY, 0))
	_, err := f.WriteAt(make([]byte, 4096), 8192)
	testkit.NoError(in.t, errors.Join(err, f.Close()))
	in.damaged = append(in.damaged, file)
	return true
}

// succeeded requires a command on a file to succeed, unless the file is damaged or space is short.
func (in *incident) succeeded(file string, got commandResult) bool {
	damaged := slices.Contains(in.damaged, file)
	noSpace := in.tight && strings.Contains(got.out+got.errw, "space")
	switch {
	case got.code == 0 && damaged:
		in.t.Fatalf("the damage was not noticed:\n%s", got.out)
	case got.code == 0:
		return true
	case !damaged && !noSpace:
		in.t.Fatalf("got exit code %d\n%s%s", got.code, got.out, got.errw)
	}
	in.logf("  exit code %d: %s", got.code, strings.TrimSpace(got.errw))
	return false
}

func (in *incident) checkBackup() bool {
	file := in.scenario.pick(in.files)
	args := in.scenario.pick([][]string{{"verify"}, {"drill"}, {"restore", "--dry-run"}})
	in.logf("%s %s", args, filepath.Base(file))
	got := runProgram(in.t, in.relay.env(), slices.Concat([]string{"relay"}, args, []string{file})...)
	if in.succeeded(file, got) && in.tight {
		in.reach(checkedWhenTight)
	}
	return true
}

func (in *incident) restoreBackup() bool {
	in.restoreFile(in.scenario.pick(in.files))
	return true
}

func (in *incident) undoRestore() bool {
	if in.replaced == "" {
		return false
	}
	if in.restoreFile(in.scenario.pick([]string{in.replaced, in.first})) {
		in.reach(restoreUndone)
	}
	return true
}

// restoreFile restores the running or the stopped relay, and reports whether that succeeded.
func (in *incident) restoreFile(file string) bool {
	var got commandResult
	if in.chance(60) {
		in.logf("restart and restore %s", filepath.Base(file))
		in.relay.client.Close()
		got = in.relay.online("restore", file, "--restart", "--yes", "--json")
	} else {
		in.logf("stop and restore %s", filepath.Base(file))
		in.stop()
		got = runProgram(in.t, in.relay.env(), "relay", "restore", file, "--json")
		in.launchAndSettle()
	}
	if !in.succeeded(file, got) {
		return false
	}
	in.noteRestore(decode[restore.Receipt](in.t, got), mailPreserved)
	return true
}

// restoreOverDamage erases a page that holds no mail, and forces a restore.
func (in *incident) restoreOverDamage() bool {
	file, table := in.scenario.pick(in.goodBackups()), in.scenario.pick([]string{"dedup", "seqs", "shares", "items_expiry"})
	if file == "" || in.spareBytes() < 0 { // a refusal would leave no store to go on with
		return false
	}
	in.logf("damage %s, and restore %s", table, filepath.Base(file))
	in.stop()
	eraseTables(in.t, filepath.Join(in.relay.dir, "relay.db"), table)
	receipt := decode[restore.Receipt](in.t, in.relay.offline("restore", file, "--force", "--json"))
	in.launchAndSettle()
	in.noteRestore(receipt, mailSalvaged)
	return true
}

// noteRestore excuses the mail for which a restore had no space. It reaches situation if mail was kept.
func (in *incident) noteRestore(r restore.Receipt, situation string) {
	if r.Undo != "" {
		in.replaced = r.Rollback
	}
	if in.first == "" {
		in.first = in.replaced
	}
	if r.Carried.Mail > 0 {
		in.reach(situation)
	}
	if in.spareBytes() < 0 {
		in.reach(restoredWhenTight)
	}
	if r.NewerMail == 0 {
		return
	}
	if !in.tight {
		in.t.Fatalf("the restore left out %d items, although there was space: %q", r.NewerMail, r.Warnings)
	}
	in.wantReport("it left mail out", strings.Join(r.Warnings, "\n"), "too little disk space")
	in.reach(mailLeftOut)
	in.leftOut = r.NewerMail
}
