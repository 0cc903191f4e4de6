package offsite

import (
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// twoRelays is a folder in which other began after old, and old then wrote again.
type twoRelays struct {
	*rig
	clock      *bucketClock
	old, other *rig
}

// newTwoRelays starts the other relay with the latest store if moved is set, and otherwise with a backup.
func newTwoRelays(t *testing.T, moved bool) twoRelays {
	r, old, other := newRig(t), &memoryMember{place: "a"}, &memoryMember{place: "b"}
	x := twoRelays{rig: r, clock: newBucketClock(r.server), old: r.as(old), other: r.as(other)}
	x.revoke(x.old, "a")
	x.old.upload(10)
	if moved {
		other.state = old.state
	}
	x.revoke(x.other, "a")
	x.revoke(x.old, "a")
	return x
}

// revoke makes relay upload a record in which each letter is a revoked host, a minute later.
func (two twoRelays) revoke(relay *rig, hosts string) {
	two.Helper()
	two.clock.Advance(time.Minute)
	access := revocation.Record{V: 1, StoreCreated: created}
	for _, host := range []byte(hosts) {
		access.Revoked = append(access.Revoked, revocationOf(host))
	}
	if _, err := relay.PutRecord(two.Context(), Record{Access: access}, PutOptions{Key: two.key, Now: created}); err != nil {
		two.Fatal(err)
	}
}

func revocationOf(host byte) revocation.Enrolment {
	return revocation.Enrolment{Key: wire.PublicKey{host}, Name: "host-" + string(host), EnrolledAt: created, RevokedAt: created}
}

func (two twoRelays) takeOver(relay *rig) {
	if err := relay.TakeOver(two.Context()); err != nil {
		two.Fatal(err)
	}
}

func (r *rig) review() Review {
	r.Helper()
	ids := []age.Identity{identity}
	records, _, err := r.Records(r.Context(), created, ids)
	if err != nil {
		r.Fatal(err)
	}
	return testkit.Must(r.ReviewRestore(r.Context(), records, ids))
}

// revokeInvite makes relay upload a record in which "a" and an invite are revoked.
func (two twoRelays) revokeInvite(relay *rig) {
	two.clock.Advance(time.Minute)
	invite := revocation.Policy{Kind: state.PolicyInvite, Subject: "0123456789ab", Value: `{"ended":"revoked"}`, ChangedAt: created}
	access := revocation.Record{V: 1, StoreCreated: created, Revoked: []revocation.Enrolment{revocationOf('a')}, Policies: []revocation.Policy{invite}}
	testkit.Must(relay.PutRecord(two.Context(), Record{Access: access}, PutOptions{Key: two.key, Now: created}))
}

//test:slow
func TestReviewRestore(t *testing.T) {
	for name, c := range map[string]struct {
		fromBackup bool
		then       func(x twoRelays)
		loss       string // "" if the restore is not degraded
		merged     bool   // the revocation of b
	}{
		"the replacement revokes": {loss: "were merged", merged: true, then: func(x twoRelays) { x.revoke(x.other, "ab") }},
		"the old one takes a backup": {loss: "were merged", merged: true, then: func(x twoRelays) {
			x.old.upload(10)
			x.revoke(x.other, "ab")
		}},
		"the replacement moves again": {loss: "were merged", merged: true, then: func(x twoRelays) {
			x.revoke(x.other, "ab")
			x.as(&memoryMember{state: x.other.member.(*memoryMember).state, place: "c"}).checkIn(created, true)
		}},
		"the old one writes last": {loss: "(revoked: host-b ", then: func(x twoRelays) {
			x.revoke(x.other, "ab")
			x.revoke(x.old, "a")
		}},
		"the other began with a backup":  {fromBackup: true, loss: "may be a test copy", then: func(x twoRelays) { x.revoke(x.other, "ab") }},
		"a later writer revokes nothing": {loss: "wrote later", then: func(x twoRelays) { x.revoke(x.other, "a") }},
		"an earlier writer has the newest backup": {loss: "wrote later", then: func(x twoRelays) {
			x.other.upload(10)
			x.revoke(x.old, "a")
		}},
		"an earlier writer revoked an invite": {loss: "nothing was merged", then: func(x twoRelays) {
			x.revokeInvite(x.other)
			x.revoke(x.old, "a")
		}},
		"an earlier writer has nothing new": {then: func(twoRelays) {}},
		"the revocation was repeated": {then: func(x twoRelays) {
			x.revoke(x.other, "ab")
			x.revoke(x.old, "ab")
		}},
		"a second recovery precedes the next backup": {loss: "wrote later", then: func(x twoRelays) {
			x.revoke(x.other, "ab")
			x.revoke(x.as(&memoryMember{place: "c"}), "ab")
		}},
		"a take-over dismisses the other": {then: func(x twoRelays) {
			x.revoke(x.other, "ab")
			x.takeOver(x.old)
			x.revoke(x.as(&memoryMember{place: "c"}), "a")
		}},
		"the other revokes after a take-over": {loss: "nothing was merged", then: func(x twoRelays) {
			x.takeOver(x.old)
			x.revoke(x.other, "ab")
		}},
		"the other's record is unreadable": {loss: "cannot all be read", then: func(x twoRelays) {
			x.revoke(x.other, "ab")
			name := testkit.Must(x.NewestRecord(x.Context()))
			x.revoke(x.old, "a")
			x.server.Put(x.recordAt(name).Key, []byte("garbage"))
		}},
		"the other runs 0.7.0": {loss: "(revoked: host-b ", then: func(x twoRelays) {
			x.revoke(x.rig, "ab")
			x.revoke(x.old, "a")
		}},
		"an append-only bucket has many later records": {loss: "(revoked: host-b ", then: func(x twoRelays) {
			x.revoke(x.other, "ab")
			x.client.appendOnly, x.old.client.appendOnly = true, true
			for i := range 3*keepRecords + 1 {
				x.revoke(x.old, "a0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ"[:i+2])
			}
		}},
		"every record is gone": {loss: "no revocation record", then: func(x twoRelays) {
			for _, key := range x.server.Keys() {
				if strings.Contains(key, "/"+recordFolder+"/") {
					x.server.Delete(key)
				}
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			x := newTwoRelays(t, !c.fromBackup)
			c.then(x)
			got := x.review()
			if losses := strings.Join(got.Losses, "\n"); (losses == "") != (c.loss == "") || !strings.Contains(losses, c.loss) {
				t.Errorf("got losses %q; want %q", losses, c.loss)
			}
			merged := slices.ContainsFunc(got.Merge, func(a revocation.Record) bool { return slices.Contains(a.Revoked, revocationOf('b')) })
			if merged != c.merged {
				t.Errorf("got %+v to merge; want the revocation: %t", got.Merge, c.merged)
			}
		})
	}
}

func TestRestoreInPlaceMergesNothingFromAnotherRelay(t *testing.T) {
	x := newTwoRelays(t, true)
	x.revoke(x.other, "ab")
	x.ReadAs(x.old.member.(*memoryMember).state)
	if got := x.review(); len(got.Merge) > 0 || len(got.Losses) != 1 {
		t.Errorf("got %+v; want one loss and nothing to merge", got)
	}
}

func TestMergeFromAReplacementAdmitsAndDeletesNothing(t *testing.T) {
	x := newTwoRelays(t, true)
	x.clock.Advance(time.Minute)
	purged := revocationOf('p')
	purged.AuthorizedBy = store.AuthorizedPurged
	full := revocation.Record{V: 1, StoreCreated: created, LastDenial: 1,
		Revoked:   []revocation.Enrolment{revocationOf('a'), revocationOf('r'), purged},
		Rotations: []revocation.Rotation{{Old: wire.PublicKey{'r'}, New: wire.PublicKey{'s'}, Record: []byte("{}"), At: created}},
		Denials:   []revocation.Denial{{ID: 1, HostFP: "blocked", AddedAt: created}},
		Lifted:    []store.LiftedDenial{{ID: 1, Digest: "of another denial"}},
		Policies:  []revocation.Policy{{Kind: state.PolicyAdmission, Subject: "stranger", Value: `{"state":"approved"}`, ChangedAt: created}},
	}
	o := PutOptions{Key: x.key, Now: created}
	last := testkit.Must(x.other.PutRecord(t.Context(), Record{Access: full}, o))
	changes := revocation.Record{V: 1, StoreCreated: created, LastDenial: 1, Revoked: []revocation.Enrolment{revocationOf('s')}}
	testkit.Must(x.other.PutChanges(t.Context(), Record{Access: changes}, last, o))

	got := x.review().Merge
	if len(got) != 1 || got[0].Validate() != nil {
		t.Fatalf("got %+v; want one valid record", got)
	}
	a := got[0]
	if len(a.Revoked) != 4 || len(a.Rotations) != 1 || len(a.Denials) != 1 {
		t.Errorf("got %+v; want the denial, and every key of the revoked hosts", a)
	}
	purges := slices.ContainsFunc(a.Revoked, func(e revocation.Enrolment) bool { return store.Enrolment(e).Purged() })
	if purges || len(a.Lifted) > 0 || len(a.Policies) > 0 {
		t.Errorf("got %+v; want no purge, lifted denial or approval", a)
	}
}

func TestPruneSparesAWriterThatARecoveryPassedOver(t *testing.T) {
	x := newTwoRelays(t, true)
	x.revoke(x.other, "ab")
	theirs, _ := x.other.upload(10)
	recovered := x.as(&memoryMember{place: "c"})
	recovered.upload(10)
	x.clock.Advance(abandonedAfter + day)
	recovered.upload(10)
	before := x.server.Keys()
	recovered.mustPrune(Retention{Keep: 2, StoreCreated: created, SpareOthers: true})
	if got := x.server.Keys(); !slices.Equal(got, before) {
		t.Errorf("got %q; want %q", got, before)
	}

	x.revoke(x.old, "ab") // the retired machine returns beside the recovery, and lacks nothing
	x.old.upload(10)
	x.old.checkIn(x.clock.Now(), false)
	x.old.prune(1)
	if !slices.Contains(x.server.Keys(), x.keyOf(theirs)) {
		t.Error("the original pruned the backup while a rival was running")
	}
	x.clock.Advance(time.Hour)
	x.old.prune(1)
	if slices.Contains(x.server.Keys(), x.keyOf(theirs)) {
		t.Error("the abandoned backup was never pruned")
	}
}

func TestWarningAboutATestCopy(t *testing.T) {
	for name, c := range map[string]struct {
		place    string // of the relay that recovered from a lost volume
		hasStore bool
		warnings int
	}{
		"a restore over the recovered store": {place: "b", hasStore: true},
		"a recovery in the same place":       {place: "a"},
		"nothing shows which relay is real":  {place: "b", warnings: 1},
	} {
		t.Run(name, func(t *testing.T) {
			r, recovered := newRig(t), &memoryMember{place: c.place}
			r.as(&memoryMember{place: "a"}).upload(10)
			r.as(recovered).upload(10)
			if c.hasStore {
				r.ReadAs(recovered.state)
			}
			if got := r.review().Advice; len(got) != c.warnings {
				t.Errorf("got %q; want %d warnings", got, c.warnings)
			}
		})
	}
}
