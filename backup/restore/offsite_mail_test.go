package restore

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// offsiteItem returns an item from alpha to a host.
func offsiteItem(to, id string, size int) store.Item {
	body := []byte(id + strings.Repeat(" ", size))
	return store.Item{Target: backuptest.Key(to).Public(), Kind: store.KindEnvelope, ID: id, Sender: backuptest.Key("alpha").Public(), SenderHost: "alpha",
		Hash: wire.Hash(body), Size: int64(len(body)), AcceptedAt: backuptest.Day0, ExpiresAt: backuptest.Day0.AddDate(0, 0, 14), Wire: body}
}

// withOffsiteMail makes a restore find items in the first segment of the generation "g".
func withOffsiteMail(items ...store.Item) func(*testOptions) {
	return func(o *testOptions) {
		o.Mail = func(_ context.Context, _ store.Info, has map[string]int64, add func([]store.Item) error) ([]string, error) {
			err := add(items)
			if err == nil {
				has["g"] = 1
			}
			return nil, err
		}
	}
}

// segmentsIn returns which off-site mail the closed store in dir claims to have.
func segmentsIn(t *testing.T, dir string) string {
	s := backuptest.OpenFixedStore(t, dir)
	row, err := store.View(t.Context(), s, func(r store.Reader) ([]byte, error) { return store.State(r, state.OffsiteMail) })
	testkit.NoError(t, err, s.Close())
	return string(row)
}

func TestRecoveryMergesOnlyTheOffsiteMailThatItLacks(t *testing.T) {
	t.Parallel()
	_, file := storeWithNewerChanges(t)
	without := testkit.Must(restoreInto(t, t.TempDir(), file, nil))
	expired := offsiteItem("beta", "expired", 0)
	expired.ExpiresAt = backuptest.Day0
	dir := t.TempDir()
	r := testkit.Must(restoreInto(t, dir, file, withOffsiteMail(offsiteItem("beta", "new", 0), offsiteItem("beta", "new", 0),
		offsiteItem("old beta", "new", 0), offsiteItem("unknown", "to a new host", 0), expired)))
	testkit.Equal(t, "merged, and from the bucket", fmt.Sprint(r.Carried.Mail, r.Carried.OffsiteMail), "2 2")
	testkit.Equal(t, "items", r.After.Items, without.After.Items+2)
	testkit.Equal(t, "enrolments", r.After.Enrolments, without.After.Enrolments)
	testkit.EqualSlices(t, "losses", r.Degraded, nil)
	testkit.Equal(t, "segments", segmentsIn(t, dir), `{"g":1}`)
}

func TestRecoveryAlertNamesTheHeldMail(t *testing.T) {
	t.Parallel()
	_, file := storeWithNewerChanges(t)
	held := offsiteItem("beta", "held", 0)
	held.Held = true
	dir := t.TempDir()
	r := testkit.Must(restoreInto(t, dir, file, withOffsiteMail(held)))
	s := backuptest.OpenFixedStore(t, dir)
	var alerts []store.Alert
	testkit.NoError(t, s.Update(t.Context(), func(tx store.Tx) (err error) {
		alerts, err = tx.Alerts(9)
		return err
	}), s.Close())
	const want = `1 for "beta" (reason "held before the store was restored")`
	testkit.Contains(t, "the warnings", fmt.Sprint(r.Warnings), want)
	testkit.Contains(t, "the alert", alerts[len(alerts)-1].Text, want)
	testkit.EqualSlices(t, "losses", r.Degraded, nil)
}

// Times have whole milliseconds, so a host's last message and its rotation may have the same one.
func TestRecoveryHoldsOnlyTheMailThatFollowedARotation(t *testing.T) {
	t.Parallel()
	source, file := storeWithNewerChanges(t)
	formerKey := backuptest.Key("old beta").Public()
	s := backuptest.OpenFixedStore(t, source)
	former, err := store.View(t.Context(), s, func(r store.Reader) (store.Enrolment, error) { return r.Enrolment(formerKey) })
	testkit.NoError(t, err, s.Close())
	without := testkit.Must(restoreInto(t, t.TempDir(), file, nil))
	for after, wantHeld := range map[time.Duration]int64{0: 0, time.Millisecond: 1} {
		it := offsiteItem("alpha", "last", 0)
		it.Sender, it.AcceptedAt = formerKey, former.RevokedAt.Add(after)
		r := testkit.Must(restoreInto(t, t.TempDir(), file, withOffsiteMail(it)))
		testkit.Equal(t, "merged", r.Carried.OffsiteMail, 1)
		testkit.Equal(t, fmt.Sprint("held, if accepted after ", after), r.After.Held-without.After.Held, wantHeld)
	}
}

// Another program takes the space after the recovery has measured it.
func TestRecoveryLeavesOffsiteMailOutIfTheDiskFills(t *testing.T) {
	t.Parallel()
	_, file := storeWithNewerChanges(t)
	var items []store.Item
	for i := range 20 {
		items = append(items, offsiteItem("beta", fmt.Sprint("large", i), 1<<20))
	}
	dir := testkit.SmallVolume(t, 16)
	r, err := restoreInto(t, dir, file, func(o *testOptions) {
		withOffsiteMail(items...)(o)
		o.Free = func(string) (int64, error) { return 1 << 30, nil }
	})
	testkit.NoError(t, err)
	testkit.Equal(t, "merged", r.Carried.Mail, 0)
	testkit.Contains(t, "the losses", fmt.Sprint(r.Degraded), "too little disk space for the waiting mail")
	testkit.Equal(t, "segments", segmentsIn(t, dir), "")
}

// A store that claimed segments whose mail it lacks would remove them from the bucket.
func TestRestoreClaimsTheReplacedStoresSegmentsOnlyWithItsMail(t *testing.T) {
	t.Parallel()
	base := t.TempDir()
	file := storeWithLargeMail(t, base)
	s := backuptest.OpenFixedStore(t, base)
	backuptest.Update(t, s, func(tx store.Tx) error { return tx.SetState(state.OffsiteMail, []byte(`{"g":7}`)) })
	testkit.NoError(t, s.Close())
	for free, want := range map[int64]string{1 << 30: `{"g":7}`, 5 << 20: ""} {
		dir := copyDir(t, base)
		r := testkit.Must(restoreInto(t, dir, file, func(o *testOptions) {
			withOffsiteMail(offsiteItem("beta", "new", 0))(o)
			o.Free = func(string) (int64, error) { return free, nil }
		}))
		testkit.Equal(t, "mail from the bucket, although the store is intact", r.Carried.OffsiteMail, 0)
		testkit.Equal(t, fmt.Sprint("segments with ", free, " free bytes"), segmentsIn(t, dir), want)
	}
}
