package restore

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// restoredStore returns a stopped store's access record and the text of its last alert.
func restoredStore(t *testing.T, dir string) (a revocation.Record, alert string) {
	t.Helper()
	s, err := sqlite.Open(t.Context(), sqlite.Options{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	a, err = s.RevocationRecord(t.Context())
	if err := errors.Join(err, s.View(t.Context(), func(r store.Reader) error {
		list, err := r.Alerts(100)
		for _, a := range list {
			alert = a.Text
		}
		return err
	}), s.Close()); err != nil {
		t.Fatal(err)
	}
	return a, alert
}

func TestRestoreMergesAccessRecords(t *testing.T) {
	t.Parallel()
	const url, skipped = "s3://bucket/backup.db", "a newer backup is corrupt"
	lost, file := storeWithNewerChanges(t)
	record, _ := restoredStore(t, lost)
	for _, junk := range []bool{false, true} {
		dir, calls := t.TempDir(), 0
		options := func(o *testOptions) {
			o.CopyOf, o.Consume = url, url
			o.warnings.addAdvice(skipped)
			o.Access = func(_ context.Context, in store.Info) ([]revocation.Record, error) {
				calls++
				if !in.CreatedAt.Equal(record.StoreCreated) {
					t.Errorf("got %+v; want the backup's info", in)
				}
				return []revocation.Record{record}, nil
			}
		}
		if junk {
			backuptest.WriteFile(t, filepath.Join(dir, sqlite.FileName), []byte(strings.Repeat("junk", 4000)))
			if _, err := restoreInto(t, dir, file, options); !errors.Is(err, backup.ErrRefused) || !strings.Contains(err.Error(), url) {
				t.Errorf("without --force: got %v; want a refusal that names the source", err)
			}
			calls = 0
		}
		r, err := restoreInto(t, dir, file, func(o *testOptions) { options(o); o.Force = junk })
		if err != nil || calls != 1 || r.Source != url || r.Carried.Revocations != 1 {
			t.Fatalf("got %+v, %v after %d calls; want the revocation merged after one", r, err, calls)
		}
		if len(r.Warnings) != 3 || r.Warnings[2] != heldAgain || r.Warnings[0] != skipped || !strings.Contains(r.Warnings[1], "merged from the revocation record") {
			t.Errorf("warnings: got %q", r.Warnings)
		}
		if paths, err := sqlite.RestoredPaths(dir); err != nil || paths[url].IsZero() {
			t.Errorf("consumed: got %v, %v; want the source", paths, err)
		}
		if _, alert := restoredStore(t, dir); !strings.Contains(alert, "1 revocation,") || !strings.HasSuffix(alert, skipped+"; "+heldAgain) {
			t.Errorf("alert: got %q", alert)
		}
	}
}

func TestRestoreStopsWithoutItsAccessRecords(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	was, unreachable := readState(t, dir), errors.New("unreachable")
	for _, fail := range []error{unreachable, nil} { // nil: a malformed record
		_, err := restoreInto(t, dir, file, func(o *testOptions) {
			o.Force = true
			o.Access = func(context.Context, store.Info) ([]revocation.Record, error) { return []revocation.Record{{}}, fail }
		})
		if err == nil || fail != nil && !errors.Is(err, fail) || readState(t, dir) != was {
			t.Errorf("got %v; want an error and an unchanged store", err)
		}
	}
	if err := os.Truncate(file, 100); err != nil {
		t.Fatal(err)
	}
	_, err := restoreInto(t, dir, file, func(o *testOptions) { o.CopyOf = "s3://b/k" })
	if !errors.Is(err, backup.ErrBad) || !strings.HasPrefix(err.Error(), "s3://b/k: ") {
		t.Errorf("got %v; want the bad backup named by its source", err)
	}
}
