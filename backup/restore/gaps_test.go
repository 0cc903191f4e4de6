package restore

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func setHostPolicy(tx store.Tx, kind, name, value string) error {
	return tx.SetPolicy(store.Policy{Kind: kind, Subject: backuptest.Key(name).Public().String(), Value: []byte(value), ChangedAt: backuptest.Day0})
}

func approveHost(tx store.Tx, name string, at time.Time) error {
	return setHostPolicy(tx, state.PolicyAdmission, name, fmt.Sprintf(`{"state":"approved","name":%q,"at":%q}`, name, at.Format(time.RFC3339)))
}

func TestRecoveryNamesApprovedHostsThatTheBackupLacks(t *testing.T) {
	t.Parallel()
	lost, file := t.TempDir(), filepath.Join(t.TempDir(), "backup.db")
	s := backuptest.FilledStore(t, lost)
	testkit.Must(folderOf(t, s).Create(t.Context(), s, file, nil))
	backuptest.Update(t, s, func(tx store.Tx) error {
		for i := range 22 {
			testkit.NoError(t, approveHost(tx, fmt.Sprintf("build-%02d", i), backuptest.Day0.Add(time.Duration(i)*time.Minute)))
		}
		for _, name := range []string{"alpha", "sold", "job"} { // the backup has alpha
			testkit.NoError(t, approveHost(tx, name, backuptest.Day0.Add(time.Hour)))
		}
		testkit.NoError(t, backuptest.Enrol(tx, backuptest.Key("sold").Public(), "sold", "owner", backuptest.Day0),
			setHostPolicy(tx, state.PolicyForgotten, "job", `{"routine":true}`),
			setHostPolicy(tx, state.PolicyAdmission, "stranger", `{"state":"rejected","name":"stranger"}`))
		_, err := tx.Revoke(backuptest.Key("sold").Public(), backuptest.Day0)
		return err
	})
	record := testkit.Must(s.RevocationRecord(t.Context()))

	dir := t.TempDir()
	r := testkit.Must(restoreInto(t, dir, file, func(o *testOptions) {
		o.Access = func(context.Context, store.Info) ([]revocation.Record, error) {
			return []revocation.Record{record}, nil
		}
	}))
	testkit.Equal(t, "lost hosts", *r.LostHosts, 22)
	testkit.Equal(t, "enrolled hosts", r.After.Enrolments, 2)
	testkit.Equal(t, "losses", len(r.Degraded), 0)
	_, alert := restoredStore(t, dir)
	latest := `on "build-21" (` + backuptest.Key("build-21").Public().Fingerprint() + ")"
	for _, text := range []string{alert, strings.Join(r.Warnings, "; ")} {
		for _, want := range []string{"lacks 22 approved hosts", latest, "and 2 more"} {
			if !strings.Contains(text, want) {
				t.Errorf("got %q; want %q in it", text, want)
			}
		}
	}

	r = testkit.Must(restoreInto(t, copyDir(t, lost), file, nil))
	testkit.Equal(t, "lost hosts if the store shows that none has enrolled", *r.LostHosts, 0)
}

func TestRestoreRecordsWhatTheLogLacks(t *testing.T) {
	t.Parallel()
	taken, recreated := backuptest.Day0.Add(time.Hour), backuptest.Day0.Add(2*time.Hour)
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "backup.db")
	s := backuptest.FilledStore(t, dir)
	stale := copyDir(t, dir)
	backuptest.Update(t, s, func(tx store.Tx) error {
		testkit.NoError(t, tx.SetHeartbeat(taken))
		return tx.AppendLog(taken, "test", []byte(`{}`))
	})
	testkit.Must(folderOf(t, s).Create(t.Context(), s, file, nil))
	startedEmpty := t.TempDir()
	empty := testkit.Must(sqlite.Open(t.Context(), sqlite.Options{Dir: startedEmpty, Key: backuptest.RelayKey, Now: testkit.NewClock(recreated).Now}))
	unused := filepath.Join(t.TempDir(), "empty.db")
	testkit.NoError(t, empty.Copy(t.Context(), unused, sqlite.CopyOptions{}), empty.Close())

	for _, c := range []struct {
		name, dir, file string
		want            *LogGap
	}{
		{"intact store", copyDir(t, dir), file, nil},
		{"lost store", t.TempDir(), file, &LogGap{taken, day2}},
		{"store older than the backup", stale, file, &LogGap{taken, day2}},
		{"store that started empty", startedEmpty, file, &LogGap{taken, recreated}},
		{"no backup", t.TempDir(), unused, &LogGap{Until: day2}},
	} {
		r := testkit.Must(restoreInto(t, c.dir, c.file, nil))
		testkit.Equal(t, c.name, fmt.Sprint(r.LogGap), fmt.Sprint(c.want))
	}
}
