package embedded_test

import (
	"context"
	"database/sql"
	"errors"
	"math"
	"os"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func (r *fileRig) wantLost(when string, want bool) {
	r.Helper()
	s, err := sink.OpenSQLite(r.Context(), r.path)
	testkit.NoError(r.TB, err)
	defer s.Close()
	now := time.Now
	if r.options.Now != nil {
		now = r.options.Now
	}
	if got, err := embedded.HistoryLost(r.Context(), r.Store, s.Received, r.options.Keep, now()); err != nil || got != want {
		r.Errorf("%s: got lost %v, %v; want %v", when, got, err, want)
	}
}

func (r *fileRig) rebuild(dryRun bool, want int64) {
	r.Helper()
	if n, err := embedded.Rebuild(r.Context(), r.Store, time.Now(), dryRun, func(store.Tx, int64) error { return nil }); err != nil || n != want {
		r.Fatalf("rebuild: got %d events, %v; want %d", n, err, want)
	}
}

// projectWithoutMarker projects the pending events as version 0.6 did.
func (r *fileRig) projectWithoutMarker() {
	r.Helper()
	s, err := sink.OpenSQLite(r.Context(), r.path)
	testkit.NoError(r.TB, err)
	defer s.Close()
	testkit.Must(evidence.New(evidence.Options{Outbox: embedded.New(r.Store), Sink: s}).Once(r.Context()))
}

func TestLostFileIsReportedUntilRebuild(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(path string, older []byte) error{
		"deleted":     func(path string, _ []byte) error { return os.Remove(path) },
		"truncated":   func(path string, _ []byte) error { return os.Truncate(path, 0) },
		"overwritten": func(path string, older []byte) error { return os.WriteFile(path, older, 0o600) },
		"rows deleted": func(path string, _ []byte) error {
			db, err := sql.Open("sqlite", path)
			if err != nil {
				return err
			}
			_, err = db.Exec("DELETE FROM projected")
			return errors.Join(err, db.Close())
		},
	} {
		for _, writer := range []string{"current", "released"} {
			t.Run(name+"/"+writer, func(t *testing.T) {
				t.Parallel()
				r := newFileRig(t)
				project := map[string]func(){"current": r.pass, "released": r.projectWithoutMarker}[writer]
				host := r.Enrol("host")
				r.send(host, 2)
				project()
				older, err := os.ReadFile(r.path)
				testkit.NoError(r.TB, err)
				r.send(host, 2)
				project()
				r.wantLost("intact", false)

				testkit.NoError(r.TB, damage(r.path, older))
				r.wantLost("before a pass", true)
				r.send(host, 1)
				r.pass()
				r.restart()
				r.pass()
				r.rebuild(true, 5)
				r.wantLost("after new events, a restart and a dry run", true)

				r.rebuild(false, 5)
				r.wantLost("after the rebuild", false)
				r.pass()
				r.wantLost("after its pass", false)
				r.wantHistory(host, 5)
				testkit.NoError(r.TB, os.Remove(r.path))
				r.wantLost("deleted again", true)
			})
		}
	}
}

func TestFileDeletedDuringPass(t *testing.T) {
	t.Parallel()
	r := newFileRig(t)
	*r.interpose() = func() { testkit.NoError(r.TB, os.Remove(r.path)) }
	r.send(r.Enrol("host"), 1)
	r.pass()
	r.wantLost("after the first pass", true)
}

func TestExpiryPurgeAndNewSinkAreNoLoss(t *testing.T) {
	t.Parallel()
	r := newFileRig(t)
	host, other := r.Enrol("host"), r.Enrol("other")
	save := func(s embedded.Setting, at time.Time) {
		testkit.NoError(r.TB, embedded.SaveSetting(t.Context(), r.Store, s, at))
	}
	save(embedded.Setting{On: true}, time.Now())
	r.send(other, 1)
	r.projectWithoutMarker()
	testkit.NoError(r.TB, os.Remove(r.path))
	save(embedded.Setting{On: true, File: true}, time.Now())
	r.wantLost("after a change of sink", false)

	r.send(host, 1)
	r.pass()
	testkit.Must(r.Relay.StartPurge(t.Context(), "host", operator))
	testkit.Must(r.Relay.ContinuePurge(t.Context(), "host"))
	r.projectWithoutMarker() // as if the relay crashed before it moved the marker
	r.wantLost("after a purge", false)

	r.send(other, 1)
	r.pass()
	r.options.Keep, r.options.Now = time.Hour, func() time.Time { return time.Now().Add(2 * time.Hour) }
	r.restart()
	r.pass()
	r.wantHistory(other, 0)
	r.wantLost("after expiry", false)
}

// tombstone does to a host what version 0.6 did when it found a pending event after a revocation.
func (r *fileRig) tombstone(h *wiretest.Host) {
	r.Helper()
	testkit.Must(r.Relay.RevokeHost(r.Context(), h.Pub(), operator))
	s, err := sink.OpenSQLite(r.Context(), r.path)
	testkit.NoError(r.TB, err)
	defer s.Close()
	testkit.Must(evidence.New(evidence.Options{Outbox: revokedIsDeleted{embedded.New(r.Store), h}, Sink: s}).Once(r.Context()))
}

type revokedIsDeleted struct {
	*embedded.Outbox
	host *wiretest.Host
}

func (o revokedIsDeleted) Fence(ctx context.Context, e evidence.Event) (evidence.Fencing, error) {
	if e.Fence.ID == o.host.Pub().String() {
		return evidence.Tombstoned, nil
	}
	return o.Outbox.Fence(ctx, e)
}

func TestReleasedTombstoneIsRemoved(t *testing.T) {
	t.Parallel()
	r := newFileRig(t)
	revoked, purged := r.Enrol("revoked"), r.Enrol("purged")
	r.send(revoked, 5)
	r.send(purged, 2)
	r.projectWithoutMarker()
	testkit.Must(r.Relay.StartPurge(t.Context(), "purged", operator))
	testkit.Must(r.Relay.ContinuePurge(t.Context(), "purged"))
	r.send(revoked, 1)
	r.tombstone(revoked)

	r.pass()
	r.wantHistory(revoked, 6)
	r.wantHistory(purged, 0)
	r.wantLost("after the repair", false)

	// A rebuild does not bring the purged host back either.
	testkit.NoError(r.TB, os.Remove(r.path))
	testkit.Must(embedded.Rebuild(t.Context(), r.Store, time.Now(), false, func(store.Tx, int64) error { return nil }))
	r.pass()
	r.wantHistory(revoked, 6)
	r.wantHistory(purged, 0)
}

func TestOldCopyDoesNotUndoPurge(t *testing.T) {
	t.Parallel()
	for name, then := range map[string]func(*fileRig){
		"restart": (*fileRig).restart,
		"rebuild": func(r *fileRig) { r.rebuild(false, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newFileRig(t)
			purged, other := r.Enrol("purged"), r.Enrol("other")
			r.send(purged, 2)
			r.send(other, 3)
			r.pass()
			backup, err := os.ReadFile(r.path)
			testkit.NoError(r.TB, err)
			testkit.Must(r.Relay.StartPurge(t.Context(), "purged", operator))
			testkit.Must(r.Relay.ContinuePurge(t.Context(), "purged"))
			r.pass()
			testkit.Must(embedded.New(r.Store).Prune(t.Context(), time.Now().Add(time.Hour), 100)) // as after 7 days

			testkit.NoError(r.TB, os.WriteFile(r.path, backup, 0o600))
			then(r)
			r.pass()
			r.wantHistory(purged, 0)
			r.wantHistory(other, 3)
		})
	}
}

func TestRebuildSpansTransactions(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	const events = 2001
	if err := r.Store.Update(t.Context(), func(tx store.Tx) (err error) {
		for range events {
			err = errors.Join(err, tx.AddEvidence(store.Evidence{Aggregate: "a", Type: "test", ResourceID: "a", At: time.UnixMilli(1), Payload: "{}"}))
		}
		due, dueErr := tx.DueEvidence(time.Now(), math.MaxInt16)
		for _, e := range due {
			e.State, e.DeliveredAt = store.EvidenceDelivered, e.At
			err = errors.Join(err, tx.MoveEvidence(e))
		}
		return errors.Join(err, dueErr)
	}); err != nil {
		t.Fatal(err)
	}
	(&fileRig{rig: r}).rebuild(false, events)
}
