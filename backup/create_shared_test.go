package backup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// sharingRelay is one of several relays with one backup folder, whose clocks all show day0.
type sharingRelay struct {
	*Folder
	store *sqlite.Store
	ids   []age.Identity
}

func sharingRelays(t *testing.T, n int, encrypted bool) (relays []sharingRelay) {
	dir := filepath.Join(t.TempDir(), "shared")
	for i := range n {
		key := backuptest.Key(fmt.Sprint("relay ", i)).Public()
		r := sharingRelay{store: backuptest.OpenStore(t, t.TempDir(), key, testkit.NewClock(backuptest.Day0).Now)}
		r.Folder = folderOf(t, r.store)
		r.Dir, r.Key = dir, key
		if encrypted {
			id := backuptest.NewIdentity(t)
			r.Recipients, r.ids = []age.Recipient{id.Recipient()}, []age.Identity{id}
		}
		relays = append(relays, r)
	}
	return relays
}

// wantOwn checks that the backups in dir that r takes for its own are good, and are those of want.
func (r sharingRelay) wantOwn(t *testing.T, dir string, want ...Manifest) {
	t.Helper()
	var got, wantPaths []string
	for _, e := range testkit.Must((&Folder{Dir: dir, Key: r.Key}).List(t.Context())) {
		if !e.Ours {
			continue
		}
		got = append(got, e.Path)
		report, err := Verify(t.Context(), e.Path, VerifyOptions{Key: r.Key, Identities: r.ids, Scratch: t.TempDir()})
		if err != nil || !report.Good || !e.Verified {
			t.Errorf("%s: got %q, %q, %v; want a good backup", e.Path, e.Problem, report.Fault(), err)
		}
		testkit.Equal(t, "restore command", e.Receipt.Restore, RestoreCommand(e.Path, r.StoreDir, r.ids != nil))
	}
	for _, m := range want {
		wantPaths = append(wantPaths, m.File)
	}
	if !slices.Equal(got, wantPaths) {
		t.Errorf("got the backups %q; want %q", got, wantPaths)
	}
}

// One relay sweeps the folder and takes a whole backup while the other is at some step of its own.
func TestTwoRelaysBackUpInTheSameSecond(t *testing.T) {
	for _, encrypted := range []bool{false, true} {
		for _, step := range []string{"copy", "write receipt", "name file", "name receipt"} {
			for _, kind := range []string{"numbered", "timed"} {
				t.Run(fmt.Sprintf("%s at %s, encrypted %t", kind, step, encrypted), func(t *testing.T) {
					t.Parallel()
					relays := sharingRelays(t, 2, encrypted)
					slow, fast := relays[0], relays[1]
					dir, file := slow.Dir, ""
					if kind == "timed" {
						dir = t.TempDir()
						file = dir + "/"
					}
					var theirs Manifest
					var theirErr error
					slow.onStep = func(at string) {
						if at == step {
							slow.onStep = nil
							testkit.NoError(t, fast.SweepPartials())
							theirs, theirErr = fast.Create(t.Context(), fast.store, file, nil)
						}
					}
					ours, err := slow.Create(t.Context(), slow.store, file, nil)
					testkit.NoError(t, errors.Join(err, theirErr))
					slow.wantOwn(t, dir, ours)
					fast.wantOwn(t, dir, theirs)
					if names := backuptest.NamesIn(t, dir); len(names) != 4 {
						t.Errorf("got %q; want two backups and their manifests", names)
					}
				})
			}
		}
	}
}

func TestRelaysInOneFolderPruneOnlyTheirOwn(t *testing.T) {
	relays := sharingRelays(t, 4, true)
	newest := make([]Manifest, len(relays))
	var wg sync.WaitGroup
	for i, r := range relays {
		r.Keep = 1
		wg.Go(func() {
			for range 3 {
				m, err := r.Create(t.Context(), r.store, "", nil)
				if err == nil {
					_, err = r.PruneAfter(t.Context(), m)
				}
				if err := errors.Join(err, r.SweepPartials()); err != nil {
					t.Error(err)
				}
				newest[i] = m
			}
		})
	}
	wg.Wait()
	for i, r := range relays {
		r.wantOwn(t, r.Dir, newest[i])
	}
	testkit.Equal(t, "files", len(backuptest.NamesIn(t, relays[0].Dir)), 2*len(relays))
}

// A power cut stops two relays that chose one name. Only the winner's backup has that name,
// and neither manifest has its own yet.
func TestSweepLeavesAnotherRelaysBackupOfTheSameName(t *testing.T) {
	relays := sharingRelays(t, 2, false)
	loser, winner := relays[0], relays[1]
	lost := takeBackup(t, loser.Folder, loser.store)
	manifest := lost.File + manifestSuffix
	testkit.NoError(t, errors.Join(os.Rename(lost.File, lost.File+loser.partialSuffix()), os.Rename(manifest, manifest+loser.partialSuffix())))
	won := takeBackup(t, winner.Folder, winner.store)
	testkit.Equal(t, "name", won.File, lost.File)
	testkit.Equal(t, "size", won.Bytes, lost.Bytes)
	// The winner has linked its final name, but not yet removed the other.
	testkit.NoError(t, errors.Join(os.Link(won.File, won.File+winner.partialSuffix()), os.Rename(manifest, manifest+winner.partialSuffix())))

	testkit.NoError(t, loser.SweepPartials())
	testkit.NoError(t, winner.SweepPartials())
	loser.wantOwn(t, loser.Dir)
	winner.wantOwn(t, winner.Dir, won)
	testkit.Equal(t, "files", len(backuptest.NamesIn(t, winner.Dir)), 2)
}

// Folders stand in for the files of a share without hard links, because they cannot be linked either.
func TestRenameWithoutLinksHasOneWinner(t *testing.T) {
	testkit.RequireLinux(t, "renameat2")
	dir := t.TempDir()
	for round := range 500 {
		to := filepath.Join(dir, fmt.Sprint(round))
		var errs [2]error
		var wg sync.WaitGroup
		for i := range errs {
			from := fmt.Sprint(to, "-", i)
			testkit.NoError(t, os.Mkdir(from, 0o700))
			wg.Go(func() { _, errs[i] = renameNoReplace(from, to, os.Remove) })
		}
		wg.Wait()
		if (errs[0] == nil) == (errs[1] == nil) || !errors.Is(errors.Join(errs[:]...), ErrExists) {
			t.Fatalf("got %v; want one success and ErrExists", errs)
		}
	}
}
