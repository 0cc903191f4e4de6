package backup

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Mail is refused below 32 MiB.
func TestCheckStopsOnlyForMail(t *testing.T) {
	for _, c := range []struct {
		name                string
		before, after, mail int64 // in MiB
		serving, stopped    bool
	}{
		{"a quiet relay", 100, 33, 0, true, false},
		{"the check fills the disk", 100, 31, 0, true, true},
		{"mail is about to fill it", 100, 35, 4, true, true},
		{"mail with space to spare", 500, 65, 100, true, false},
		{"no scratch files on a full disk", 10, 10, 0, true, false},
		{"scratch files on a full disk", 10, 8, 0, true, true},
		{"a stopped relay", 100, 1, 0, false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var free atomic.Int64
				free.Store(c.before)
				f := &Folder{StoreDir: t.TempDir(), Free: func(string) (int64, error) { return free.Load() * mib, nil }}
				ctx, release := f.ClaimScratch(t.Context(), c.serving)
				db := filepath.Join(f.StoreDir, sqlite.FileName)
				testkit.NoError(t, os.WriteFile(db, nil, 0o600), os.Truncate(db, c.mail*mib))
				free.Store(c.after)
				synctest.Sleep(scratchPoll) // advances the fake clock
				testkit.Equal(t, "claimed until the files are gone", f.ScratchClaimed(), true)
				err := release(ctx.Err())
				testkit.Equal(t, "stopped", errors.Is(err, ErrNoSpace) && errors.Is(err, ErrUnchecked), c.stopped)
				testkit.Equal(t, "claimed afterwards", f.ScratchClaimed(), false)
			})
		})
	}
}

func TestPruneFreesNoSpaceForACheck(t *testing.T) {
	f := volume(t, 3, 4*mib, 60*mib)
	_, release := f.ClaimScratch(t.Context(), false)
	testkit.Equal(t, "removed during the check", len(RemovedPaths(testkit.Must(f.Prune(t.Context())))), 0)
	testkit.NoError(t, release(nil))
	testkit.Equal(t, "removed after it", len(RemovedPaths(testkit.Must(f.Prune(t.Context())))), 2)
}

func TestBackupWaitsForTheSpaceOfACheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &Folder{StoreDir: t.TempDir()}
		short := func() (int64, error) { return 1, nil }
		_, release := f.ClaimScratch(context.Background(), false)
		if missing, err := f.measureWithoutScratch(t.Context(), short); missing != 0 || !errors.Is(err, ErrNoSpace) {
			t.Errorf("got %d, %v; want nothing to free, and ErrNoSpace", missing, err)
		}
		time.AfterFunc(time.Second, func() { _ = release(nil) })
		testkit.Equal(t, "missing after the check", testkit.Must(f.measureWithoutScratch(t.Context(), short)), 1)
	})
}

func TestScratchOfAKilledCheckGoesBeforeABackup(t *testing.T) {
	f := volume(t, 3, 4*mib, 0)
	left := filepath.Join(testkit.Must(os.MkdirTemp(f.Dir, DrillPrefix(f.Key))), "copy.db")
	backuptest.WriteFile(t, left, nil)
	f.Free = func(string) (int64, error) {
		if _, err := os.Stat(left); err == nil {
			return 40 * mib, nil
		}
		return 100 * mib, nil
	}
	testkit.Equal(t, "backups removed", len(testkit.Must(f.FreeForMail(t.Context(), 0))), 0)
}
