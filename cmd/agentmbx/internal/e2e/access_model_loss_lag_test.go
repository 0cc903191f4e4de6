package e2e

import (
	"bytes"
	"crypto/rand"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// This file has the steps of a lossScenario that lose the volume while the bucket is full or slow.

const (
	// promisedLag is how much a lost volume may cost without a report.
	promisedLag = 10 * time.Second
	// slowUpload is longer than the time between two uploads of mail.
	slowUpload = 5200 * time.Millisecond
)

// laggingLoss is a period with a full or slow bucket, which ends with the loss of the volume.
type laggingLoss struct {
	*lossScenario
	sender, thief *hostKey
	revokedAt     time.Time // of thief; no earlier than by the relay's clock
}

// beginLag returns nil unless the relay can first upload everything.
func (l *lossScenario) beginLag() *laggingLoss {
	if l.fault != noFault || l.noIdentity {
		return nil
	}
	g := &laggingLoss{lossScenario: l, sender: l.addVanishingHost(), thief: l.addVanishingHost()}
	l.approved = slices.DeleteFunc(l.approved, func(h *modelHost) bool { return h == g.thief.host })
	for range 2 { // removing these makes space for a revocation
		l.send(g.sender, strings.Repeat(rand.Text(), 1000))
	}
	l.awaitUploads()
	l.awaitCopied()
	return g
}

// loseWithFullBucket fills the bucket. The relay must make space for a revocation, unless others have used all of it.
func (l *lossScenario) loseWithFullBucket() bool {
	g := l.beginLag()
	if g == nil {
		return false
	}
	quota := l.relay.bucket.Size() + l.pick([]int64{0, 600, 5000})
	hopeless := l.chance(30)
	if hopeless {
		quota = 0
	}
	l.setFault(&bucketFault{name: "is full", handle: l.relay.bucket.Quota(quota)})
	if l.chance(40) {
		l.receiveThrough(l.tracked[len(l.tracked)-1])
	}
	l.send(g.sender, strings.Repeat(rand.Text(), 1000))
	if l.chance(30) {
		l.logf("kill the relay")
		l.relay.client.Close()
		l.relay.Kill()
		l.startRelay()
	}
	g.revokeThief()
	if !hopeless {
		l.relay.WaitUntil("the revocation is in the full bucket", func() bool { return l.relay.status().Offsite.Lag == 0 })
		l.reach(revocationFitted)
	}
	time.Sleep(time.Until(g.revokedAt.Add(promisedLag))) // the relay is another process, on the real clock
	g.loseVolume()
	return true
}

// loseWithSlowBucket sends a message each second while every upload takes slowUpload.
func (l *lossScenario) loseWithSlowBucket() bool {
	g := l.beginLag()
	if g == nil {
		return false
	}
	isFirstCopy := l.chance(50) && !l.newFolders // a new folder's relay would not yet remove the earlier copies
	if isFirstCopy {
		g.copyFirstTimeSlowly()
	} else {
		slow := &bucketFault{name: "takes over five seconds for an upload of mail", handle: faultIf(isMailUpload, uploadSlowly)}
		if l.chance(50) {
			slow = &bucketFault{name: "takes over five seconds for any upload", handle: faultIf(isUpload, uploadSlowly)}
		}
		l.setFault(slow)
		g.revokeThief()
	}
	g.sendEachSecondUntil("the revocation is ten seconds old", func() bool { return time.Since(g.revokedAt) > promisedLag })
	g.loseVolume()
	return true
}

// copyFirstTimeSlowly starts a relay with mail that was never copied. That copy either finishes beside new mail, or never gets its end.
func (g *laggingLoss) copyFirstTimeSlowly() {
	g.removeCopies()
	slow := &bucketFault{name: "takes over five seconds for an upload of mail", handle: faultIf(isMailUpload, uploadSlowly)}
	finishes := g.chance(40)
	if !finishes {
		slow.name += ", and fails that of an end"
		slow.handle = faultIf(isMailUpload, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if strings.Contains(r.URL.Path, "-end-") {
				s3test.Down(w, r, next)
			} else {
				uploadSlowly(w, r, next)
			}
		})
	}
	g.setFault(slow)
	g.startRelay()
	g.revokeThief()
	g.sendEachSecondUntil("the base has begun", func() bool { return strings.Contains(strings.Join(g.listSegments(), "\n"), "-base-") })
	if finishes {
		g.sendEachSecondUntil("the older mail is copied", func() bool { return !g.relay.status().Offsite.Mail.Through.IsZero() })
		g.reach(copiedBesideNewMail)
	}
}

func isUpload(r *http.Request) bool { return r.Method == http.MethodPut }

func uploadSlowly(w http.ResponseWriter, r *http.Request, next http.Handler) {
	body, err := io.ReadAll(r.Body) // only then does the server notice that the relay has gone
	if err != nil {
		s3test.Fail(w, http.StatusBadRequest, "IncompleteBody")
		return
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	select {
	case <-time.After(slowUpload):
		next.ServeHTTP(w, r)
	case <-r.Context().Done():
	}
}

// removeCopies leaves the relay stopped, with waiting mail that was never copied, as before an upgrade.
func (g *laggingLoss) removeCopies() {
	g.logf("turn the copy of waiting mail off")
	g.stopRelay()
	env := g.env
	g.env = append(slices.Clone(env), "MBX_BACKUP_WAITING_MAIL=off")
	g.startRelay()
	g.env = env
	g.relay.WaitUntil("the copies of mail are removed", func() bool {
		return len(slices.DeleteFunc(g.listSegments(), g.mayBeUnknown)) == 0
	})
	g.relay.awaitIdle()
	g.relay.client.Close()
	g.relay.Stop()
	g.forgetCopies()
}

// sendEachSecondUntil sends messages that no later step chooses, because their number depends on timing.
func (g *laggingLoss) sendEachSecondUntil(what string, done func() bool) {
	g.logf("send a message each second until %s", what)
	g.relay.WaitUntil(what, func() bool {
		g.send(g.sender, "body").unsure = true
		time.Sleep(time.Second)
		return done()
	})
}

func (g *laggingLoss) revokeThief() {
	g.logf("revoke %s", g.thief)
	got, _ := g.act(true, "hosts", "revoke", g.thief.Pub().String())
	g.revokedAt = decode[admin.HostResult](g.t, got).Enrolment.RevokedAt
}

// loseVolume requires that whatever is older than promisedLag survives, or else was reported as
// lagging before the loss, and is reported as missing after it.
func (g *laggingLoss) loseVolume() {
	d := g.relay
	due := time.Now().Add(-promisedLag)
	before := d.status().Offsite
	g.logf("kill the relay")
	d.client.Close()
	d.Kill()
	if strings.Contains(before.Mail.Error, "removed waiting mail") {
		g.forgetCopies()
	}
	present := g.presentMail()
	for _, m := range present {
		onTime := before.Mail.Lag == 0 && m.accepted.Before(due)
		m.copied = m.copied || onTime || m.accepted.Before(before.Mail.Through)
	}
	g.setFault(noFault)
	g.copyIncomplete = g.copyIncomplete || before.Mail.Lag > 0
	unfinished := g.hasOnlyUnfinishedCopy()
	g.recoverOnNewVolume()

	receipt := restoresOf(g.t, d.dir)[0]
	if receipt.Cutoff == nil {
		g.t.Fatalf("the recovery does not say up to when it is complete: %q", receipt.Warnings)
	}
	if unfinished {
		g.wantReport("mail may be missing", strings.Join(receipt.Degraded, "\n"), "mail")
		g.reach(unfinishedCopyReported)
	}
	g.checkLostMail(present, receipt.Cutoff.Mail, receipt.TakenAt)
	g.checkThief(before.Lag > 0, receipt.Cutoff.Revocations)
}

// hasOnlyUnfinishedCopy reports whether the bucket has the start of a base, and no end of any.
func (g *laggingLoss) hasOnlyUnfinishedCopy() bool {
	keys := strings.Join(g.listSegments(), "\n")
	return strings.Contains(keys, "-base-") && !strings.Contains(keys, "-end-") && g.countGenerations() == 1
}

// checkLostMail requires that the recovery has every message from before its cutoff.
func (g *laggingLoss) checkLostMail(present []*trackedMail, cutoff, takenAt time.Time) {
	slots, err := g.compareMail()
	testkit.NoError(g.t, err)
	for _, m := range present {
		mayBeDropped := m.received || m.discarded || m.sender.host.mayBePurged
		if slots[m.number].place != nowhere || mayBeDropped {
			continue
		}
		// If the copies were removed without a trace, the cutoff is the backup's time. No recovery can know what that store had lost.
		untraceable := m.wasAbsent && cutoff.Equal(takenAt)
		if m.accepted.Before(cutoff) && !untraceable {
			g.t.Fatalf("message %d of %v is lost, but the recovery reports that it has the mail until %v", m.number, m.accepted, cutoff)
		}
		if m.accepted.Before(g.revokedAt) && m.sender == g.sender {
			g.ifArrived = append(g.ifArrived, lostMailReported)
		}
	}
}

// checkThief requires that the revocation has survived or was reported. The operator then repeats it.
func (g *laggingLoss) checkThief(wasLagging bool, cutoff time.Time) {
	if admitted := g.enrolKey(g.thief, "") == nil; admitted {
		switch {
		case !wasLagging:
			g.t.Fatalf("%s is admitted again, although the relay had reported no lag", g.thief)
		case g.revokedAt.Before(cutoff):
			g.t.Fatalf("the revocation of %v is lost, but the recovery reports that it has those until %v", g.revokedAt, cutoff)
		}
		g.reach(lostRevocationReported)
		g.revokeThief()
	}
	g.model.add(fact{kind: factRevoked, key: g.thief})
}
