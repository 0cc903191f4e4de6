package backupjobs

import (
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// rivalTime is how long a relay waits for the one that it was copied from to respond.
const rivalTime = 2 * time.Minute

func (w *mailWorld) countVersions(key string) (n int) {
	for o := range w.server.S3.ListObjectsIter(w.t.Context(), s3test.Bucket, minio.ListObjectsOptions{Prefix: key, Recursive: true, WithVersions: true}) {
		testkit.NoError(w.t, o.Err)
		n++
	}
	return n
}

func TestOrdinaryRestartMergesNothing(t *testing.T) {
	r := newMailRig(t)
	r.send("delivered")
	r.settle()
	r.collect()
	r.send("waiting")
	r.settle()
	epoch := r.epoch()
	r.noIdentity = true
	r.restart()
	r.wantWaiting("waiting")
	r.wantRecoverable("waiting")
	r.wantNotices()
	testkit.Equal(t, "the epoch", r.epoch(), epoch)
}

// goBack lets the store accept and upload "newer" after "older", and replaces it with a snapshot from in between.
func (r *mailRig) goBack() {
	r.send("older")
	r.settle()
	putBack := r.snapshot()
	r.send("newer")
	r.settle()
	r.kill()
	putBack(r)
}

func TestSnapshotGetsItsNewerMailBack(t *testing.T) {
	r := newMailRig(t)
	epoch := r.epoch()
	r.goBack()
	r.start()
	r.wantWaiting("older", "newer")
	r.wantNotices()
	if r.epoch() == epoch {
		t.Error("the epoch has not changed")
	}
	r.wait(rivalTime)
	r.wantRecoverable("older", "newer")
	testkit.Equal(t, "generations", r.generations(), 1)

	epoch = r.epoch()
	r.collect()
	r.restart()
	r.wantWaiting()
	testkit.Equal(t, "the epoch after another start", r.epoch(), epoch)
}

func TestMailThatCannotBeMergedStaysInTheBucket(t *testing.T) {
	for name, c := range map[string]struct {
		hinder, repair func(*mailRig)
		want           string
	}{
		"no identity": {func(r *mailRig) { r.noIdentity = true }, func(r *mailRig) { r.noIdentity = false; r.restart() }, "MBX_BACKUP_AGE_IDENTITY"},
		"no space":    {func(r *mailRig) { r.full.Store(true) }, func(r *mailRig) { r.full.Store(false); r.wait(0) }, "enlarge the volume"},
		"damage":      {(*mailRig).flipNewerSegment, func(r *mailRig) { r.flipNewerSegment(); r.wait(0) }, "damaged"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newMailRig(t)
			r.goBack()
			c.hinder(r)
			r.start()
			r.wait(3 * offsite.GenerationLife)
			r.restart()
			r.wantWaiting("older")
			texts, _ := r.wantNotices("bucket-mail-kept")
			testkit.Contains(t, "the notice", texts, c.want)

			c.repair(r)
			r.wantWaiting("older", "newer")
			r.wantNotices()
			r.wait(rivalTime)
			testkit.Equal(t, "generations", r.generations(), 1)
		})
	}
}

func (r *mailRig) flipNewerSegment() { r.flipBit(r.segments()[2]) }

func TestEmptyStartKeepsTheMailUntilItExpires(t *testing.T) {
	lost := newMailRig(t)
	lost.send("waiting")
	lost.settle()
	lost.kill()

	r := lost.newMachine()
	r.start()
	r.wait(testRetention - time.Hour)
	r.wantWaiting()
	r.wantRecoverable("waiting")
	texts, _ := r.wantNotices("bucket-mail-kept")
	testkit.Contains(t, "the notice", texts, "an earlier store accepted it")

	dismiss := func(tx store.Tx) error { _, err := r.manager.DismissKeptMail(tx); return err }
	r.update(dismiss)
	r.restart()
	r.wantNotices()
	testkit.ErrorIs(t, "a second acknowledgement", r.store.Update(t.Context(), dismiss), errkind.ErrNotFound)
	r.wantRecoverable("waiting")

	r.wait(2 * time.Hour)
	testkit.Equal(t, "generations while the clock is suspected", r.generations(), 1) // the restart has seen it jump
	testkit.Must(r.Relay.SweepConfirmed(t.Context()))
	r.wait(0)
	testkit.EqualSlices(t, "the segments after the expiry", r.segments(), nil)
}

func TestMergeRespectsWhatTheOperatorDidSince(t *testing.T) {
	r := newMailRig(t)
	ctx := t.Context()
	r.enrol("gone", "acme")
	r.enrol(laptop, "other")
	putBack := r.snapshot()
	refs := map[string][]relay.ItemRef{}
	for _, id := range []string{"queued", "held later", "discarded", "held first", "released"} {
		refs[id] = []relay.ItemRef{r.sendItem("job", laptop, id, 0)}
	}
	r.sendItem("gone", laptop, "purged", 0)
	testkit.Must(r.Relay.Hold(ctx, append(refs["held first"], refs["released"]...), testAction))
	r.settle()
	testkit.Must(r.Relay.Hold(ctx, append(refs["held later"], refs["discarded"]...), testAction))
	testkit.Must(r.Relay.Discard(ctx, refs["discarded"], testAction))
	testkit.Must(r.Relay.Release(ctx, refs["released"], testAction))
	r.purge("acme")
	r.checkIn() // only the record knows of these
	r.kill()

	putBack(r)
	r.start()
	r.wantWaiting("queued", "held later held", "discarded held", "held first held", "released")
}

func TestMailOfAStolenHostIsHeldWhenItIsMergedLater(t *testing.T) {
	for name, revoke := range map[string]func(*mailRig){
		"this version": func(r *mailRig) {
			testkit.Must(r.Relay.RevokeHost(r.t.Context(), hostKey("job"), testAction))
			r.revokeStolen("job")
		},
		"0.11.0, which writes only the log": func(r *mailRig) {
			r.revokeStolen("job")
			r.update(func(tx store.Tx) error {
				return tx.SetPolicy(store.Policy{Kind: "stolen", Subject: hostKey("job").String(), ChangedAt: r.clock.Now()})
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newMailRig(t)
			r.enrol("job", "acme")
			r.enrol("retired", "acme")
			putBack := r.snapshot()
			r.send("stolen")
			r.sendItem("retired", laptop, "retired", 0)
			r.settle()
			r.kill()
			putBack(r)
			r.noIdentity = true
			r.start()
			revoke(r)
			testkit.Must(r.Relay.RevokeHost(t.Context(), hostKey("retired"), testAction))

			r.noIdentity = false
			r.restart()
			r.wantWaiting("stolen held", "retired")
		})
	}
}

// revokeStolen revokes a host whose mail the store lacks.
func (r *mailRig) revokeStolen(name string) {
	done, err := r.Relay.RevokeStolen(r.t.Context(), hostKey(name), testAction)
	testkit.NoError(r.t, err)
	testkit.Equal(r.t, "held at once", done.Held, 0)
}

func TestCopyLeavesTheOriginalsMailAlone(t *testing.T) {
	original := newMailRig(t)
	original.send("shared")
	original.settle()
	copied := original.newMachine()
	original.snapshot()(copied)
	first := original.segments()[0]

	original.clock.Set(time.Now()) // a writer's ID has the real time
	copied.start()
	original.checkIn() // it has seen the copy
	copied.send("test")
	original.send("real")
	for _, r := range []*mailRig{copied, original} {
		r.wait(rivalTime)
		r.wantNotices()
	}
	testkit.Equal(t, "the original's first segment", original.segments()[0], first)
	original.wantRecoverable("shared", "real")
	original.wantWaiting("shared", "real")
	copied.wantWaiting("shared", "test")
}

func TestMailUnderAFormerKeyLeavesOnceItsFolderIsSilent(t *testing.T) {
	r := newMailRig(t)
	r.send("waiting")
	r.settle()
	old := r.key.Public()
	r.key = testkit.Must(wire.GenerateKey())
	testkit.Must(r.store.Rekey(t.Context(), old, r.key, r.clock.Now(), "ann", "a test", nil))
	r.restart()
	r.wantRecoverable("waiting")
	r.wait(time.Hour)
	testkit.Equal(t, "generations while a relay may use the former key", r.generations(), 2)
	r.wait(time.Hour)
	testkit.Equal(t, "generations", r.generations(), 1)
	r.wantRecoverable("waiting")
	r.wantNotices()
}

func TestMovedStoreRemovesItsEarlierMail(t *testing.T) {
	old := newMailRig(t)
	old.send("delivered")
	old.settle()
	old.collect()
	old.send("waiting")
	r := old.newMachine()
	old.snapshot()(r)
	old.kill()

	r.clock.Set(time.Now())
	r.start()
	testkit.Equal(t, "generations while it may be a copy", r.generations(), 2)
	r.wantRecoverable("waiting")
	r.wait(rivalTime)
	testkit.Equal(t, "generations", r.generations(), 1)
	r.wantRecoverable("waiting")
}
