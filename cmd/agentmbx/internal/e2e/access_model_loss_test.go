package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

var quickLossSeeds = []int{32, 38, 45}

// The quick seeds must reach these situations between them.
const (
	recoveredAfterKill = "mail outlives a killed relay's volume"
	recoveredAfterStop = "mail outlives a stopped relay's volume"
	lostTwice          = "mail outlives two losses in a row"
	mergedIntoOldStore = "a running relay merges the mail that its old store lacks"
	keptForIdentity    = "mail stays in the bucket until the relay has the age identity"
	heldAfterLoss      = "held mail is still held after a loss"
	purgedBeforeLoss   = "purged mail stays out after a loss"
	pileUpStopped      = "uploads stop because the bucket refuses deletes"

	revocationFitted       = "a full bucket gets a revocation"
	copiedBesideNewMail    = "a slow bucket gets the older mail beside new mail"
	unfinishedCopyReported = "a recovery from an unfinished copy is degraded"
	lostMailReported       = "older mail is reported as lagging, and then as missing"
	lostRevocationReported = "a revocation is reported as lagging, and then as missing"
	lostReleaseReported    = "a recovery reports that released mail is held again"
	lostHostNamed          = "a recovery names an approved host that its backup lacks"
	lostHostGotMail        = "a sleeping host enrols again, and gets its mail"
)

// TestAccessModelAfterALoss loses volumes and goes back to snapshots, with a faulty bucket and
// senders that vanish. In addition to the rules of TestAccessModel, it checks after each step that:
//
//   - mail that had reached the bucket is queued once, and in its sender's order, until it is received;
//   - if the relay cannot read that mail, it says so, and merges it once it can;
//   - held, discarded and purged mail, and that of a stolen host, is not delivered;
//   - a recovery from a readable bucket with a complete copy is not degraded, and one from an unfinished copy is;
//   - with a full or slow bucket, mail and revocations that are older than ten seconds survive, or else
//     were reported as lagging before the loss, and are reported as missing after it;
//   - a recovery names the approved hosts that it lacks, and reports the released mail that it holds again;
//   - copies do not pile up in a bucket that refuses deletes, and any other ends up with only the waiting mail.
//
//test:gate
func TestAccessModelAfterALoss(t *testing.T) {
	t.Parallel()
	run := func(s *scenario) { testkit.NoError(s.t, runLosses(s)) }
	if seeds := seedsFromEnvironment(t); seeds != nil {
		runSeedsWith(t, t.Name(), seeds, run)
		return
	}
	wantReached(t, runSeedsWith(t, t.Name(), quickLossSeeds, run), recoveredAfterKill, recoveredAfterStop, lostTwice,
		mergedIntoOldStore, keptForIdentity, heldAfterLoss, purgedBeforeLoss, pileUpStopped, revocationFitted, copiedBesideNewMail,
		unfinishedCopyReported, lostMailReported, lostRevocationReported, lostReleaseReported, lostHostNamed, lostHostGotMail)
}

//test:gate
func TestAccessModelFailsWithoutUploads(t *testing.T) {
	t.Parallel()
	s := newScenario(t, 45) // its first loss is a volume; after a snapshot, the model would wait minutes for a merge
	defer s.printSteps()
	testkit.ErrorIs(t, "the model's result", runLosses(s, "MBX_BACKUP_WAITING_MAIL=off"), errMailLost)
}

// lossScenario is a scenario on SQLite with a bucket, in which no sender pushes its mail again. Each
// revocation reaches the bucket before a loss, or is repeated after it, so the access model forgets no fact.
type lossScenario struct {
	*scenario
	env      []string
	accounts []string // that are not purged
	tracked  []*trackedMail
	copies   []volumeCopy
	sleepers []*sleeper
	approved []*modelHost // whose approval reaches the bucket

	newFolders bool // a new volume has another inode, so the relay cannot know at once that its predecessor has stopped
	noIdentity bool
	fault      *bucketFault
	faulted    *process // the last one that met a fault

	copyIncomplete bool // the bucket may have no complete copy of the waiting mail

	lastLoss  time.Time
	wentBack  bool     // in this step
	merging   bool     // the running relay may still have mail to merge
	ifArrived []string // situations that are reached if mail arrives from the bucket
}

// volumeCopy is a copy of the stopped relay's folder.
type volumeCopy struct {
	dir, epoch string
	mail       []*trackedMail
}

var lossSteps = []func(*lossScenario) bool{
	(*lossScenario).sendAndVanish, (*lossScenario).receive, (*lossScenario).rotateRecipient,
	(*lossScenario).holdMail, (*lossScenario).releaseMail, (*lossScenario).releaseMail, (*lossScenario).discardMail,
	(*lossScenario).revokeSender, (*lossScenario).purgeSender,
	(*lossScenario).addBackup, (*lossScenario).restoreLatest, (*lossScenario).copyVolume,
	(*lossScenario).loseOnce, (*lossScenario).loseOnce, (*lossScenario).loseTwice, (*lossScenario).goBack, (*lossScenario).goBack,
	(*lossScenario).giveIdentity, (*lossScenario).giveIdentity,
	(*lossScenario).changeFault, (*lossScenario).changeFault, (*lossScenario).restartOften, (*lossScenario).restartOften,
	(*lossScenario).loseWithFullBucket, (*lossScenario).loseWithSlowBucket, (*lossScenario).loseRelease, (*lossScenario).addSleeper,
}

// runLosses returns the first difference between the relay's mail and the model's. Any other fault ends the test.
func runLosses(s *scenario, env ...string) error {
	l := &lossScenario{scenario: s, env: append(env, "MBX_RELAY_LIMIT_MAX_OWNER_ITEMS=10000"), accounts: []string{"acme", "zeta"},
		newFolders: s.seed%10 == 0, fault: noFault}
	s.relay = newModelRelay(s.t, false, true)
	s.prepare(s.pick([]string{openAuthority, approvalAuthority, accountAuthority, accountAuthority}))
	s.authority = s.private
	l.startRelay()
	s.check()
	steps := []func() bool{l.addBackup, l.sendAndVanish, l.copyVolume, l.sendAndVanish}
	for range 14 {
		steps = append(steps, func() bool { return s.pick(lossSteps)(l) })
	}
	for i, step := range append(steps, l.endFaults, l.wakeSleepers, l.awaitSmallBucket) {
		s.events = append(s.events, fmt.Sprint("step ", i+1))
		for !step() {
		}
		s.check()
		if err := l.checkMail(); err != nil {
			return err
		}
	}
	return nil
}

func (l *lossScenario) startRelay() {
	l.relay.overrides = l.env
	if l.noIdentity {
		l.relay.overrides = append(slices.Clone(l.env), "MBX_BACKUP_AGE_IDENTITY=")
	}
	l.launch(l.allSettings())
	l.noteFault()
}

// stopRelay stops the relay cleanly, which must upload all its mail unless the bucket has had a fault.
func (l *lossScenario) stopRelay() {
	d := l.relay
	d.awaitIdle()
	if l.faulted != d.process && l.countGenerations() >= maxGenerations { // a stop would not add another
		d.WaitUntil("a generation has begun", func() bool { return !d.status().Offsite.Mail.Through.IsZero() })
	}
	l.noteCopied()
	d.client.Close()
	d.Stop()
	l.noteFlushed()
}

// killRelay may first wait for the regular upload. Its newest mail may have no time to reach the bucket.
func (l *lossScenario) killRelay() {
	d := l.relay
	l.awaitUploads()
	if l.chance(60) && l.fault.allowsUploads {
		l.awaitCopied()
	}
	if l.chance(30) {
		l.logf("the bucket is down")
		d.setBucketDown(true)
		l.sendAndVanish()
	}
	l.noteCopied()
	l.logf("kill the relay")
	d.client.Close()
	d.Kill()
	d.setBucketDown(false)
	d.bucket.SetFault(l.fault.handle)
}

// endRelay accepts new mail, and then stops or kills the relay.
func (l *lossScenario) endRelay() (killed bool) {
	l.sendAndVanish()
	if killed = l.chance(40); killed {
		l.killRelay()
	} else {
		l.logf("stop the relay")
		l.stopRelay()
	}
	return killed
}

func (l *lossScenario) addBackup() bool {
	l.logf("take a backup")
	l.relay.backUp()
	l.noteStoreCopied()
	return true
}

// restoreLatest restores the newest backup over the store.
func (l *lossScenario) restoreLatest() bool {
	l.endRelay()
	l.logf("restore the latest backup")
	l.relay.offline("restore", "latest")
	l.noteWentBack()
	l.startRelay()
	return true
}

func (l *lossScenario) copyVolume() bool {
	epoch := l.relay.status().Epoch
	l.endRelay()
	l.logf("take snapshot %d", len(l.copies))
	present := matching(l.tracked, func(m *trackedMail) bool { return m.place != nowhere || m.mayArrive })
	l.copies = append(l.copies, volumeCopy{copyFolder(l.t, l.relay.dir), epoch, present})
	l.noteStoreCopied()
	l.startRelay()
	return true
}

// replaceVolume gives the relay a volume that has the contents of the folder from.
func (l *lossScenario) replaceVolume(from string) {
	d := l.relay
	if l.newFolders {
		d.destroyStore()
		testkit.NoError(l.t, os.Mkdir(d.dir, 0o700))
	}
	for _, entry := range testkit.Must(os.ReadDir(d.dir)) {
		testkit.NoError(l.t, os.RemoveAll(filepath.Join(d.dir, entry.Name())))
	}
	for _, entry := range testkit.Must(os.ReadDir(from)) {
		testkit.NoError(l.t, os.Rename(filepath.Join(from, entry.Name()), filepath.Join(d.dir, entry.Name())))
	}
}

// recoverOnNewVolume starts the relay on an empty volume. It must have all the mail as soon as it serves.
func (l *lossScenario) recoverOnNewVolume() {
	l.logf("lose the volume")
	l.replaceVolume(l.t.TempDir())
	l.noteWentBack()
	l.noIdentity, l.merging = false, l.fault == mailRefused
	l.startRelay()
	receipt := restoresOf(l.t, l.relay.dir)[0]
	mayBeDegraded := l.fault == mailRefused || l.copyIncomplete
	if len(receipt.Degraded) > 0 && !mayBeDegraded {
		l.t.Fatalf("the recovery is degraded: %q", receipt.Degraded)
	}
	l.checkLostHosts(receipt)
	l.checkHeldAgain(receipt)
	// The mark may be that of an earlier recovery, whose backup was taken before it was acknowledged.
	if l.relay.hasCondition(recoveryDegraded) {
		l.act(true, "conditions", "acknowledge", recoveryDegraded)
	}
}

func (l *lossScenario) loseOnce() bool {
	situation := recoveredAfterStop
	if l.endRelay() {
		situation = recoveredAfterKill
	}
	l.recoverOnNewVolume()
	l.expectNewestMail(situation)
	return true
}

// loseTwice leaves the first recovery no time for its backup and its uploads.
func (l *lossScenario) loseTwice() bool {
	l.endRelay()
	l.recoverOnNewVolume()
	l.relay.client.Close()
	l.relay.Kill()
	l.recoverOnNewVolume()
	l.expectNewestMail(lostTwice)
	return true
}

// goBack puts a snapshot, or only its store's files, in place without any command of the relay.
func (l *lossScenario) goBack() bool {
	number := l.rand.IntN(len(l.copies))
	snapshot := l.copies[number]
	l.endRelay()
	if l.chance(50) {
		l.logf("go back to snapshot %d", number)
		l.replaceVolume(copyFolder(l.t, snapshot.dir))
	} else {
		l.logf("put the store's files of snapshot %d back", number)
		l.relay.copyStoreFiles(snapshot.dir, l.relay.dir)
	}
	l.noteWentBack()
	if l.noIdentity, l.merging = l.chance(40), true; l.noIdentity {
		l.logf("the relay has no age identity")
	}
	l.startRelay()
	lacksMail := slices.ContainsFunc(l.tracked, func(m *trackedMail) bool { return m.mustSurvive() && !slices.Contains(snapshot.mail, m) })
	if lacksMail && l.canReadMail() {
		testkit.WaitUntil(l.t, "the merge rotates the epoch", func() bool { return l.relay.status().Epoch != snapshot.epoch })
		l.ifArrived = append(l.ifArrived, mergedIntoOldStore)
	}
	return true
}

func (l *lossScenario) giveIdentity() bool {
	if !l.noIdentity {
		return false
	}
	l.logf("give the relay its age identity")
	if len(l.keptMail()) > 0 && l.fault != mailRefused {
		l.ifArrived = append(l.ifArrived, keptForIdentity)
	}
	l.stopRelay()
	l.noIdentity = false
	l.startRelay()
	return true
}

func (l *lossScenario) endFaults() bool {
	if l.fault != noFault {
		l.setFault(noFault)
	}
	l.giveIdentity()
	return true
}
