package restore

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// storeWithLargeMail creates a store in dir, and returns a backup that lacks a revocation and ten items of 1 MiB.
func storeWithLargeMail(t *testing.T, dir string) (file string) {
	s := backuptest.FilledStore(t, dir)
	file = filepath.Join(t.TempDir(), "backup.db")
	testkit.Must(folderOf(t, s).Create(t.Context(), s, file, nil))
	for i := range 10 {
		backuptest.PutItem(t, s, backuptest.Key("beta").Public(), fmt.Sprint("large", i), 1<<20)
	}
	backuptest.Update(t, s, func(tx store.Tx) error {
		_, err := tx.Revoke(backuptest.Key("alpha").Public(), backuptest.Day0)
		return err
	})
	testkit.NoError(t, s.Close())
	return file
}

func wantKeptMail(t *testing.T, r Receipt, kept int64) {
	t.Helper()
	testkit.Equal(t, "kept, to resend and revoked", fmt.Sprint(r.Carried.Mail, r.NewerMail, r.Carried.Revocations), fmt.Sprint(kept, 10-kept, 1))
	warned := strings.Contains(strings.Join(r.Warnings, "\n"), "too little disk space to keep 10 queued items")
	testkit.Equal(t, "warned", warned, kept == 0)
}

func TestRestoreKeepsMailOnlyIfItFits(t *testing.T) {
	t.Parallel()
	base := t.TempDir()
	file := storeWithLargeMail(t, base)
	for _, tt := range []struct {
		name       string
		free, kept int64
	}{
		{"enough space", space.Reserved(0) + 20<<20, 10},
		{"hardly any new mail would fit", space.Reserved(0) + 12<<20, 0},
		{"the relay would refuse mail", space.Reserved(0) + 5<<20, 0},
		{"the disk is full even without it", 5 << 20, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := copyDir(t, base)
			var r Receipt
			for _, do := range []func(context.Context, testOptions) (Receipt, error){previewRestore, runRestore} {
				r = testkit.Must(withLock(t, dir, file, do, func(o *testOptions) {
					o.Free = func(string) (int64, error) { return tt.free, nil }
				}))
				wantKeptMail(t, r, tt.kept)
				testkit.Equal(t, "warned of a full disk", strings.Contains(fmt.Sprint(r.Warnings), "nearly full"), tt.free < space.Reserved(0))
			}
			undone := testkit.Must(restoreInto(t, dir, r.Rollback, nil))
			testkit.Equal(t, "items after the undo", undone.After.Items, r.Before.Items)
		})
	}
}

// Another program takes the space after the restore has measured it.
func TestRestoreLeavesMailOutIfTheDiskFills(t *testing.T) {
	t.Parallel()
	base, dir := t.TempDir(), testkit.SmallVolume(t, 16)
	file := storeWithLargeMail(t, base)
	backuptest.WriteFile(t, filepath.Join(dir, "relay.db"), testkit.Must(os.ReadFile(filepath.Join(base, "relay.db"))))
	r, err := restoreInto(t, dir, file, func(o *testOptions) {
		o.Free = func(string) (int64, error) { return 1 << 30, nil }
	})
	testkit.NoError(t, err)
	wantKeptMail(t, r, 0)
	testkit.Equal(t, "epoch", readState(t, dir).epoch, r.To)
}

func TestRestoreKeepsMailAfterAPassingShortage(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	failed := false
	r, err := restoreInto(t, dir, file, func(o *testOptions) {
		o.onStep = func(name string, _ bool) error {
			if name != "renewing" || failed {
				return nil
			}
			failed = true
			return store.ErrFull
		}
	})
	testkit.NoError(t, err)
	testkit.Equal(t, "failed, kept and to resend", fmt.Sprint(failed, r.Carried.Mail, r.NewerMail), "true 1 0")
}
