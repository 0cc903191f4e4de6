package e2e

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// moveMachine moves the relay to a new machine, with a copy of its volume or by a recovery. The
// old machine keeps its store and its settings.
func (s *scenario) moveMachine() bool {
	d := s.relay
	if d.onPostgres { // another machine is just another replica
		return false
	}
	s.stop()
	retired := *d
	if retired.settings.bucket { // otherwise its start affects nothing
		s.retired = append(s.retired, &retired)
	}
	if s.chance(60) {
		s.logf("move a copy of the volume to a new machine")
		d.dir = copyFolder(s.t, retired.dir)
		s.start(s.someSettings())
		return true
	}
	s.logf("move to a new machine without the volume")
	d.dir, s.model.store = filepath.Join(s.t.TempDir(), "volume"), factSet{}
	d.destroyStore()
	s.recoverStore()
	return true
}

// bootRetired runs a retired machine beside the relay until it has written to the bucket.
func (s *scenario) bootRetired() bool {
	d, retired := s.relay, s.pick(s.retired)
	if retired == nil || d.bucketDown {
		return false
	}
	if d.settings.bucket {
		s.awaitUploads()
	}
	s.logf("retired machine %d boots", slices.Index(s.retired, retired))
	if !retired.serve() {
		s.t.Fatalf("the retired machine does not start: %v\n%s", retired.Err, retired.Output)
	}
	s.bucketInDoubt, s.retiredBooted = true, true
	retired.awaitIdle()
	if retired.key.Public() == d.key.Public() { // each key has its own folder in the bucket
		s.checkRetired(retired)
	}
	retired.client.Close()
	if s.chance(50) {
		retired.Kill()
	} else {
		retired.Stop()
	}
	return true
}

// checkRetired requires a retired machine to stay unhealthy if it serves a key that the bucket shows
// to be revoked or rotated.
func (s *scenario) checkRetired(retired *modelRelay) {
	current := s.relay
	s.relay = retired
	defer func() { s.relay = current }()
	inBucket := accessModel{history: s.model.history, store: s.model.bucket}
	for _, k := range s.senderKeys() {
		reason := inBucket.refusal(k)
		if reason != isRevoked && reason != isRetired {
			continue
		}
		if s.isServed(k) && !retired.awaitsDecision() {
			s.t.Fatalf("the retired machine serves %s and reports no lasting conflict, although %s\n%s", k, reason, retired.Output)
		}
	}
}

// loseStoreAfterBoot makes it likely that a recovery has to choose between two machines, and
// that only one of them knows of a revocation.
func (s *scenario) loseStoreAfterBoot() bool {
	if !s.retiredBooted {
		return false
	}
	defer func() { s.retiredBooted = false }()
	if s.chance(80) {
		s.revoke()
	}
	if s.chance(25) && s.rollBack() {
		return true
	}
	return s.loseVolume()
}

// takeOver makes the relay the one that a recovery restores.
func (s *scenario) takeOver() bool {
	if !s.bucketInDoubt || !s.relay.settings.bucket || s.relay.bucketDown {
		return false
	}
	s.logf("take over the bucket")
	s.takeBackup("--take-over")
	return true
}

// loseRecords deletes the revocation records from a bucket that has a backup, as a lifecycle rule might.
func (s *scenario) loseRecords() {
	bucket, folder := s.relay.bucket, s.relay.key.Public().Fingerprint()
	keys := bucket.Keys()
	if !slices.ContainsFunc(keys, func(key string) bool { return strings.Contains(key, folder+"/relay-") }) {
		return
	}
	s.logf("the bucket loses its revocation records")
	for _, key := range keys {
		if strings.Contains(key, "/access/") {
			bucket.Delete(key)
		}
	}
	s.bucketInDoubt, s.recordsLost = true, true
}

// Conditions by which a relay says that it may lack revocations.
const (
	recoveryDegraded = "recovery-degraded"
	bucketConflict   = "bucket-conflict"
	storeReplaced    = "store-replaced"
)

// awaitsDecision reports whether the relay stays unhealthy until the operator decides which
// relay is the real one, or accepts the loss of the revocation records.
func (d *modelRelay) awaitsDecision() bool {
	return slices.ContainsFunc(d.status().Conditions, func(c admin.Condition) bool {
		if c.ID == bucketConflict { // its other causes end by themselves
			return strings.Contains(c.Text, "this relay is a copy") || strings.Contains(c.Text, "may lack revocations")
		}
		namesCause := strings.Contains(c.Text, "two relays") || strings.Contains(c.Text, "no revocation record")
		return c.ID == recoveryDegraded && namesCause
	})
}

// reviewStart follows a start with a bucket that two machines have written to, or that has lost
// its records. lacking is what only the bucket knew. The relay must have learnt every restriction
// in it, or be unhealthy. It may lack a permission, because the other machine may be a test copy.
func (s *scenario) reviewStart(lacking []*fact) {
	d, m := s.relay, s.model
	d.awaitIdle()
	unhealthy := len(lacking) > 0 && d.awaitsDecision()
	lost := matching(lacking, func(f *fact) bool { return unhealthy || f.isPermission() })
	for _, f := range lost {
		delete(m.store, f)
		delete(m.bucket, f)
	}
	for _, f := range lacking {
		// The use of an invite must still count, but the host that it admitted may be unknown.
		f.mayNotAdmit = f.kind == factApproved && f.text != ""
	}
	s.addRecordedRotations()
	s.addRecordedTokens(lost)
	if unhealthy {
		s.decide(lost)
	}
	// The model does not know which machine's authority the relay has now.
	if d.settings.authority != s.authority && slices.ContainsFunc(lost, func(f *fact) bool { return f.kind == factAuthority }) {
		s.stop()
		s.start(s.allSettings())
	}
}

// decide does what an unhealthy relay asks for: the operator repeats the revocations, accepts
// the loss of the rest and takes over the bucket.
func (s *scenario) decide(lost []*fact) {
	d := s.relay
	s.logf("the relay is unhealthy until the operator decides")
	for _, t := range s.tokens {
		t.unconfirmed = true
	}
	for _, f := range matching(lost, func(f *fact) bool { return f.kind == factRevoked }) {
		s.logf("repeat the revocation of %s", f.key)
		if _, ok := s.act(false, "enrolments", "revoke", f.key.Pub().String()); ok { // the relay may not know the host
			s.model.store[f] = true
		}
		if s.retiredBooted && !s.recordsLost {
			s.reach(revocationPassedOver)
		}
	}
	if d.hasCondition(recoveryDegraded) {
		s.act(true, "conditions", "acknowledge", recoveryDegraded)
	}
	s.takeOver()
	testkit.WaitUntil(d.t, "the operator's decision ends the conditions", func() bool { return !d.awaitsDecision() })
	s.retiredBooted, s.recordsLost = false, false
}

// addRecordedRotations adds the rotations that the relay has although it need not. They depend
// on whose records it read, and they extend approvals to later keys.
func (s *scenario) addRecordedRotations() {
	for _, f := range matching(s.model.all(factRotated), func(f *fact) bool { return !s.model.knowsRotationTo(f.key) }) {
		former, err := api.At(s.relay.dir).Enrolment(s.t.Context(), f.key.parent.Pub())
		if errors.Is(err, errkind.ErrNotFound) {
			continue
		} else if err != nil {
			s.t.Fatalf("look up %s: %v", f.key.parent, err)
		}
		if current := former.RotatedTo.Key; !current.IsZero() && slices.Contains(s.keyOf(f.key.host, current).chain(), f.key) {
			s.model.store[f] = true
		}
	}
}
