package relay_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// Sources that a restore can merge into the backup.
const (
	withOldStore     = "store"
	withDamagedStore = "damaged store"
	withRecord       = "access record"
	withNothing      = "nothing"
)

var restoreSources = []string{withOldStore, withDamagedStore, withRecord, withNothing}

// copyableStore is what a restore needs of either store.
type copyableStore interface {
	Copy(context.Context, string, sqlite.CopyOptions) error
	RevocationRecord(context.Context) (revocation.Record, error)
}

func (r *rig) copyable() copyableStore {
	if r.shared != nil {
		return r.shared
	}
	return r.Store
}

// snapshot copies the store as a backup does.
func (r *rig) snapshot() (path string) {
	path = filepath.Join(r.t.TempDir(), sqlite.FileName)
	testkit.Succeeds(r.t, "copy", r.copyable().Copy(r.t.Context(), path, sqlite.CopyOptions{}))
	return path
}

// restore restarts the relay on a copy of a snapshot, and returns the warnings of the
// restore. It merges the source and any older records.
func (r *rig) restore(snapshot, source string, records ...revocation.Record) string {
	r.t.Helper()
	ctx, current := r.t.Context(), ""
	renewal := sqlite.RestoreOptions{Epoch: r.Epoch() + "+", At: r.Clock.Now(), Access: records}
	switch source {
	case withOldStore:
		current = r.snapshot()
	case withDamagedStore:
		renewal.Salvage = testkit.Must(sqlite.OpenSalvage(ctx, r.snapshot(), r.Clock.Now(), func(store.Signed) error { return nil }))
		defer renewal.Salvage.Close()
	case withRecord:
		renewal.Access = append(records, testkit.Must(r.copyable().RevocationRecord(ctx)))
	}
	r.Stop()
	r.Dir = r.t.TempDir()
	path := filepath.Join(r.Dir, sqlite.FileName)
	testkit.Succeeds(r.t, "copy", os.WriteFile(path, testkit.Must(os.ReadFile(snapshot)), 0o600))
	done := testkit.Must(sqlite.PrepareRestore(ctx, path, current, renewal))
	if r.shared != nil {
		r.loadDatabase(path)
	} else {
		r.OpenStore()
	}
	r.StartRelay()
	return strings.Join(done.Warnings, "\n")
}

// loadDatabase replaces a replica's database with a new one that has the store in path.
func (r *rig) loadDatabase(path string) {
	ctx, url := r.t.Context(), pgtest.URL(r.t)
	testkit.Succeeds(r.t, "close", r.shared.Close())
	testkit.Succeeds(r.t, "load", postgres.Exclusive(ctx, url, func(to *postgres.Transfer) error {
		return errors.Join(to.Load(ctx, path, nil), to.Beat(ctx))
	}))
	r.openDatabase(url)
}

// onRestoredStores runs a test with each source that keeps revocations. Only SQLite can be damaged.
func onRestoredStores(t *testing.T, test func(t *testing.T, r *rig, source string), change ...func(*setup)) {
	t.Parallel()
	t.Run(withDamagedStore, func(t *testing.T) { test(t, newRig(t, change...), withDamagedStore) })
	for _, source := range []string{withOldStore, withRecord} {
		t.Run(source, func(t *testing.T) {
			onEitherStore(t, func(t *testing.T, r *rig) { test(t, r, source) }, change...)
		})
	}
}

// admitted approves and enrols a new host.
func (r *rig) admitted(name string) *wiretest.Host {
	r.t.Helper()
	h := wiretest.NewHost(name)
	r.approve(h)
	testkit.Succeeds(r.t, "enrol "+name, r.join(h, "", ""))
	return h
}

func TestRestoreKeepsForgottenHostsOut(t *testing.T) {
	t.Parallel()
	for _, source := range restoreSources[:3] {
		t.Run(source, func(t *testing.T) {
			r := newRig(t, withApproval)
			r.Clock.Advance(time.Hour)
			early := r.admitted("early")
			r.Clock.Set(t0) // the clock was ahead
			old, back, bob := r.admitted("rotates"), r.admitted("back"), r.admitted("bob")
			r.pushed(old, relaytest.Mail(old, bob), "accepted")
			backup := r.snapshot()
			next := r.rotated(old)
			testkit.Equal(t, "forget", r.forget(early)+r.forget(next)+r.forget(back), "")
			r.wantRefusedJoin(back, "", wire.ReasonPending)
			r.approve(back)
			testkit.Succeeds(t, "enrol again", r.join(back, "", ""))

			r.restore(backup, source)
			r.wantRefusedJoin(early, "", wire.ReasonPending)
			r.wantRefusedJoin(next, "", wire.ReasonPending)
			refused(t, "the former key", r.join(old, "", ""), relay.Forbidden, "REVOKED")
			_, err := r.rotate(old, next)
			refused(t, "the replayed rotation", err, relay.NotFound, "NOT_ENROLLED")
			r.caller(back)
			r.Clock.Advance(15 * day)
			testkit.Equal(t, "notices to the forgotten sender", r.sweep().Skipped.NotEnrolled, 1)
		})
	}
}

func TestRestoreKeepsRejectedHostsOut(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	empty := r.snapshot()
	unknown := r.Enrol("stranger")
	backup := r.snapshot()
	r.RequireApproval = true
	r.restore(empty, withNothing)
	r.reject(unknown)

	r.restore(backup, withOldStore)
	r.wantRefusedJoin(unknown, "", wire.ReasonRejected)
}

// A key is revoked, the store is rolled back, and the key's holder rotates it.
func TestRevocationAlsoEndsTheKeysRotatedMeanwhile(t *testing.T) {
	t.Parallel()
	r := newRig(t, withApproval)
	stolen := r.admitted("laptop")
	backup := r.snapshot()
	r.revoke(stolen)
	record := testkit.Must(r.Store.RevocationRecord(t.Context()))
	r.restore(backup, withNothing)
	r.Clock.Advance(time.Minute)
	next := r.rotated(r.rotated(stolen))

	r.restore(backup, withOldStore, record)
	if e := testkit.Must(store.View(t.Context(), r.Store, func(v store.Reader) (store.Enrolment, error) { return v.Enrolment(next.Key.Public()) })); e.Live() {
		t.Error("the key that descends from the revoked one is live")
	}
}
