package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

var errMailLost = errors.New("accepted mail is lost")

// mailPlace is where a store has a message.
type mailPlace string

const (
	nowhere      mailPlace = "absent"
	inQueue      mailPlace = "queued"
	inQuarantine mailPlace = "held"
)

// trackedMail is what a lossScenario knows about a message.
type trackedMail struct {
	*modelMail
	number   int
	accepted time.Time // no earlier than by the relay's clock
	place    mailPlace
	seq      int64

	copied    bool // the relay has said that it is in the bucket
	mayArrive bool // the store has gone back in time, and has not had it since
	wasAbsent bool // a store has lacked it, so even a later backup may
	// Steps choose only messages whose place does not depend on timing, so that a seed repeats its steps.
	awaited, unsure bool

	received, withheld, discarded, released, purged bool
	mayBeHeld                                       bool // a backup or a snapshot may have it as held
	heldIfMerged                                    bool // this store lacked it when its sender was revoked as stolen
}

// mustSurvive reports whether every store must have the message, or get it from the bucket.
func (m *trackedMail) mustSurvive() bool {
	return m.copied && !m.received && !m.discarded && !m.sender.host.mayBePurged
}

// canReadMail reports whether the relay can read the waiting mail in the bucket.
func (l *lossScenario) canReadMail() bool { return !l.noIdentity && l.fault != mailRefused }

// allowedPlaces returns where m may be. Received mail may return after a loss, because hosts drop it.
func (l *lossScenario) allowedPlaces(m *trackedMail) (places []mailPlace) {
	switch {
	case m.purged:
		return []mailPlace{nowhere}
	case !m.mayArrive:
		return []mailPlace{m.place}
	}
	if !m.withheld && !m.heldIfMerged {
		places = append(places, inQueue)
	}
	if m.withheld || m.mayBeHeld {
		places = append(places, inQuarantine)
	}
	if !m.mustSurvive() || !l.canReadMail() {
		places = append(places, nowhere)
	}
	return places
}

// mailSlot is a message's place and seq.
type mailSlot struct {
	place mailPlace
	seq   int64
}

// compareMail returns where the relay has each message, and how that differs from the model.
func (l *lossScenario) compareMail() (slots []mailSlot, err error) {
	found := map[string][]mailSlot{}
	for _, it := range l.deliverable() {
		found[it.ID] = append(found[it.ID], mailSlot{inQueue, it.Seq})
	}
	for _, it := range l.heldItems() {
		found[it.ID] = append(found[it.ID], mailSlot{inQuarantine, it.Seq})
	}
	lastSeq := map[*hostKey]int64{}
	for _, m := range l.tracked {
		slot, allowed := append(found[m.id], mailSlot{place: nowhere})[0], l.allowedPlaces(m)
		switch {
		case len(found[m.id]) > 1:
			return nil, fmt.Errorf("message %d is there more than once: %v", m.number, found[m.id])
		case slot.place == nowhere && !slices.Contains(allowed, nowhere):
			err = errors.Join(err, fmt.Errorf("%w: message %d from %s", errMailLost, m.number, m.sender))
		case !slices.Contains(allowed, slot.place):
			return nil, fmt.Errorf("message %d from %s is %s; want %v", m.number, m.sender, slot.place, allowed)
		case slot.place == inQueue && !m.released && !m.received:
			if slot.seq < lastSeq[m.sender] {
				return nil, fmt.Errorf("message %d is queued before an earlier one from %s", m.number, m.sender)
			}
			lastSeq[m.sender] = slot.seq
		}
		slots = append(slots, slot)
	}
	return slots, err
}

// checkMail waits for a merge that is due, and then takes the relay's places for the model's.
func (l *lossScenario) checkMail() error {
	slots, err := l.compareMail()
	for deadline := time.Now().Add(testkit.Timeout); l.merging && errors.Is(err, errMailLost) && time.Now().Before(deadline); {
		time.Sleep(100 * time.Millisecond)
		slots, err = l.compareMail()
	}
	if err != nil {
		return err
	}
	for i, m := range l.tracked {
		m.place, m.seq = slots[i].place, slots[i].seq
		m.mayArrive = m.mayArrive && m.place == nowhere
		m.wasAbsent = m.wasAbsent || m.place == nowhere
		if l.wentBack && m.withheld && m.mustSurvive() && m.place == inQuarantine {
			l.ifArrived = append(l.ifArrived, heldAfterLoss)
		}
		if l.wentBack && m.purged && m.copied {
			l.ifArrived = append(l.ifArrived, purgedBeforeLoss)
		}
	}
	for _, situation := range slices.Compact(l.ifArrived) {
		l.reach(situation)
	}
	if l.wentBack {
		l.noteStoreCopied() // a restored relay takes a backup
	}
	l.wentBack, l.ifArrived = false, nil
	if len(l.keptMail()) > 0 {
		// An idle relay makes no request for mail, so it may not have met the fault yet.
		l.relay.WaitUntil("the relay reports the mail that it lacks", func() bool {
			return l.relay.hasCondition("bucket-mail-kept") || l.fault == mailRefused && l.relay.hasCondition("bucket-mail-failing")
		})
	}
	return nil
}

func (l *lossScenario) awaitCondition(id string) {
	l.relay.WaitUntil("the relay reports "+id, func() bool { return l.relay.hasCondition(id) })
}

// keptMail returns the messages that only the bucket has.
func (l *lossScenario) keptMail() []*trackedMail {
	return matching(l.tracked, func(m *trackedMail) bool { return m.mustSurvive() && m.place == nowhere })
}

func (l *lossScenario) presentMail() []*trackedMail {
	return matching(l.tracked, func(m *trackedMail) bool { return m.place != nowhere })
}

// expectNewestMail reaches a situation if the check finds a message that no backup has.
func (l *lossScenario) expectNewestMail(situation string) {
	if m := l.tracked[len(l.tracked)-1]; m.mustSurvive() && m.awaited && l.canReadMail() {
		l.ifArrived = append(l.ifArrived, situation)
	}
}

func (l *lossScenario) noteWentBack() {
	l.wentBack, l.lastLoss = true, time.Now()
	l.noteStoreCopied()
	for _, m := range l.tracked {
		m.mayArrive, m.heldIfMerged = true, false // the older store may have it queued
		m.unsure = m.unsure || !m.awaited || m.released && m.mayBeHeld
	}
}

func (l *lossScenario) noteStoreCopied() {
	for _, m := range l.tracked {
		m.mayBeHeld = m.mayBeHeld || m.place == inQuarantine
	}
}

// noteCopied takes the relay's word for which mail is in the bucket.
func (l *lossScenario) noteCopied() {
	through := l.relay.status().Offsite.Mail.Through
	for _, m := range l.presentMail() {
		m.copied = m.copied || m.accepted.Before(through)
		l.copyIncomplete = l.copyIncomplete || !m.copied
	}
	l.copyIncomplete = l.copyIncomplete && through.IsZero()
}

// forgetCopies follows the removal of the running store's mail from the bucket.
func (l *lossScenario) forgetCopies() {
	l.copyIncomplete = true
	for _, m := range l.presentMail() {
		m.copied, m.awaited = false, false
	}
	for _, s := range l.sleepers {
		s.copied = false
	}
}

// awaitCopied waits for the regular upload. The model expects that even of a relay that makes none.
func (l *lossScenario) awaitCopied() {
	l.logf("wait for the upload")
	now := time.Now()
	l.relay.WaitUntil("the waiting mail is in the bucket", func() bool {
		status := l.relay.status().Offsite.Mail
		return !status.On || status.Through.After(now)
	})
	for _, m := range l.presentMail() {
		m.copied, m.awaited = true, true
	}
}

// noteFlushed follows a clean stop.
func (l *lossScenario) noteFlushed() {
	faulted := l.faulted == l.relay.process
	if strings.Contains(l.relay.Output.String(), "the newest waiting mail is not in the bucket") {
		if !faulted {
			l.t.Fatal("a clean stop did not upload the waiting mail to a bucket that works")
		}
		return
	}
	l.copyIncomplete = false
	for _, m := range l.presentMail() {
		m.copied, m.awaited = true, m.awaited || !faulted
	}
}

// sendAndVanish has a new host send mail, like a CI job. It may then rotate its key.
func (l *lossScenario) sendAndVanish() bool {
	k := l.addVanishingHost()
	for range 1 + l.rand.IntN(3) {
		l.send(k, "body")
	}
	if l.chance(20) && !l.relay.bucketDown {
		testkit.Succeeds(l.t, "rotate", l.rotateFrom(k))
	}
	return true
}

// send has the relay accept a message for the recipient.
func (l *lossScenario) send(from *hostKey, body string) *trackedMail {
	id, sealed := from.Envelope(l.recipient.current().Host, "subject", body)
	m := &trackedMail{modelMail: &modelMail{id, sealed, from}, number: len(l.tracked), place: inQueue}
	if results, err := l.push(from, m.modelMail); err != nil || results[0].Status != "accepted" {
		l.t.Fatalf("push: got %+v, %v", results, err)
	}
	l.logf("%s of account %q sends message %d", from, from.host.account, m.number)
	m.accepted, l.tracked = time.Now(), append(l.tracked, m)
	return m
}

func (l *lossScenario) rotateRecipient() bool {
	testkit.Succeeds(l.t, "rotate", l.rotateFrom(l.recipient.current()))
	return true
}

// pickMail returns a message that is certainly in one of the places, or nil.
func (l *lossScenario) pickMail(places ...mailPlace) *trackedMail {
	return l.pick(matching(l.tracked, func(m *trackedMail) bool {
		return slices.Contains(places, m.place) && !m.unsure && !m.received && !m.discarded && !m.sender.host.mayBePurged
	}))
}

// receive acks the recipient's queue up to one message.
func (l *lossScenario) receive() bool {
	last := l.pickMail(inQueue)
	if last != nil {
		l.receiveThrough(last)
	}
	return last != nil
}

func (l *lossScenario) receiveThrough(last *trackedMail) {
	testkit.NoError(l.t, l.checkMail()) // finds the seqs of new messages
	l.logf("receive the mail up to message %d", last.number)
	for {
		epoch := l.relay.status().Epoch
		_, err := l.relay.client.Ack(l.t.Context(), l.recipient.current().caller(), epoch, last.seq)
		if err == nil {
			break
		}
		if l.relay.status().Epoch == epoch { // a merge may have just rotated it
			l.t.Fatalf("ack: %v", err)
		}
	}
	for _, m := range l.tracked {
		if m.place == inQueue && m.seq <= last.seq {
			m.place, m.received = nowhere, true
		}
	}
}

// moveMail applies an admin action to a message in one place, and returns the message or nil.
func (l *lossScenario) moveMail(from, to mailPlace, group, action string) *trackedMail {
	m := l.pickMail(from)
	if m != nil {
		l.logf("%s message %d", action, m.number)
		l.act(true, group, action, l.recipient.current().Pub().String(), strconv.FormatInt(m.seq, 10))
		m.place, m.withheld = to, to != inQueue
		m.released, m.discarded = m.released || to == inQueue, to == nowhere
	}
	return m
}

func (l *lossScenario) holdMail() bool {
	l.relay.awaitIdle() // the backup after a restore would otherwise have the message as held
	return l.moveMail(inQueue, inQuarantine, "items", "hold") != nil
}

func (l *lossScenario) releaseMail() bool {
	return l.moveMail(inQuarantine, inQueue, "quarantine", "release") != nil
}

// loseRelease releases a message that the newest backup has as held, and then loses the volume.
func (l *lossScenario) loseRelease() bool {
	if !l.holdMail() {
		return false
	}
	return l.addBackup() && l.releaseMail() && l.loseOnce()
}

// checkHeldAgain requires that a recovery reports the released messages that it holds again.
func (l *lossScenario) checkHeldAgain(receipt restore.Receipt) {
	held := l.heldItems()
	again := matching(l.tracked, func(m *trackedMail) bool {
		return m.place == inQueue && m.released && slices.ContainsFunc(held, func(it admin.Item) bool { return it.ID == m.id })
	})
	if len(again) > 0 {
		l.wantReport("released mail is held again", strings.Join(receipt.Warnings, "\n"), "held again")
		l.ifArrived = append(l.ifArrived, lostReleaseReported)
	}
}

func (l *lossScenario) discardMail() bool {
	return l.moveMail(inQuarantine, nowhere, "quarantine", "discard") != nil
}

// revokeSender revokes a sender as stolen, which must also hold any of its mail that only the bucket has.
func (l *lossScenario) revokeSender() bool {
	sent := l.pickMail(inQueue, nowhere)
	if sent == nil || l.model.refusal(sent.sender) == isRevoked {
		return false
	}
	l.logf("revoke %s as stolen", sent.sender)
	if _, ok := l.act(sent.place == inQueue, "hosts", "revoke", sent.sender.Pub().String(), "--stolen"); !ok {
		return true // the store knows nothing of it
	}
	l.model.add(fact{kind: factRevoked, key: sent.sender})
	for _, m := range matching(l.tracked, func(m *trackedMail) bool { return m.sender == sent.sender }) {
		switch m.place {
		case inQueue:
			m.place, m.withheld = inQuarantine, true
		case nowhere:
			m.heldIfMerged, m.unsure = !m.released, true
		}
		m.mayBeHeld = true
	}
	return true
}

// purgeSender purges the account of a new sender. That may miss the hosts whose enrolments were lost.
func (l *lossScenario) purgeSender() bool {
	if l.authority != accountAuthority {
		return false
	}
	l.sendAndVanish()
	account := l.hosts[len(l.hosts)-1].account
	if l.chance(70) {
		l.stopRelay() // which uploads its mail
		l.startRelay()
	}
	for _, m := range matching(l.tracked, func(m *trackedMail) bool { return m.sender.host.account == account }) {
		m.purged, m.mayArrive = l.isServed(m.sender.host.current()), true
	}
	l.purgeAccount(account)
	l.accounts[slices.Index(l.accounts, account)] += "x"
	return true
}
