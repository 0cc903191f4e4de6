package restore

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// besideStore opens the store in dir, and returns the options of a preview beside it.
func besideStore(t *testing.T, dir, file string) testOptions {
	s, err := sqlite.Open(t.Context(), sqlite.Options{Dir: dir})
	testkit.NoError(t, err)
	t.Cleanup(func() {
		if err := s.Close(); !errors.Is(err, store.ErrClosed) { // a test may have closed it
			testkit.NoError(t, err)
		}
	})
	return testOptions{File: file, StoreDir: dir, Key: backuptest.RelayKey, Serving: s, Now: testkit.NewClock(day2).Now}
}

// freeBeside returns a Free function that has n bytes, less those in the work folder.
func freeBeside(n int64) func(string) (int64, error) {
	return func(dir string) (int64, error) {
		used, err := backuptest.FolderBytes(filepath.Join(dir, workFolder))
		return n - used, err
	}
}

func TestPreviewOfAnOpenStoreMatchesTheRestore(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	want, err := restoreInto(t, copyDir(t, dir), file, nil)
	testkit.NoError(t, err)
	o := besideStore(t, dir, file)
	got, err := previewRestore(t.Context(), o)
	if err != nil || !reflect.DeepEqual(got.Carried, want.Carried) || !reflect.DeepEqual(got.Before, want.Before) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	if _, err := runRestore(t.Context(), o); !errors.Is(err, backup.ErrRefused) {
		t.Errorf("Restore: got %v; want a refusal", err)
	}
}

func TestPreviewOfAnOpenStoreKnowsItsFormerKeys(t *testing.T) {
	t.Parallel()
	key := backuptest.Key("current key")
	dir, file := rekeyedTwice(t, key)
	o := besideStore(t, dir, file)
	withKey(key)(&o)
	_, err := previewRestore(t.Context(), o)
	testkit.NoError(t, err)
}

// The preview needs no copy of the store, even of a damaged one, but leaves space for mail.
func TestPreviewOfAnOpenStoreRequiresOneCopy(t *testing.T) {
	t.Parallel()
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "backup.db")
	s := backuptest.FilledStore(t, dir)
	m, err := folderOf(t, s).Create(t.Context(), s, file, nil)
	testkit.NoError(t, err)
	backuptest.PutItem(t, s, backuptest.Key("beta").Public(), "large", 1<<20)
	testkit.NoError(t, s.Close())
	damaged := copyDir(t, dir)
	content := backuptest.ReadFile(t, filepath.Join(damaged, sqlite.FileName))
	clear(content[len(content)-512<<10:][:64<<10]) // pages of the large item
	backuptest.WriteFile(t, filepath.Join(damaged, sqlite.FileName), content)
	for dir, warning := range map[string]string{dir: "must resend", damaged: "these figures omit them"} {
		o := besideStore(t, dir, file)
		o.Force, o.Free = true, freeBeside(m.Bytes+journalEstimate)
		if _, err := previewRestore(t.Context(), o); !errors.Is(err, backup.ErrNoSpace) {
			t.Errorf("without space for mail: got %v; want ErrNoSpace", err)
		}
		o.Free = freeBeside(m.Bytes + journalEstimate + space.Reserved(0))
		r, err := previewRestore(t.Context(), o)
		testkit.NoError(t, err)
		testkit.Contains(t, "the warnings", strings.Join(r.Warnings, "\n"), warning)
	}
}

func TestRestoreThatTheCallerRefuses(t *testing.T) {
	t.Parallel()
	dir, file := storeWithNewerChanges(t)
	before := readState(t, dir)
	_, err := restoreInto(t, dir, file, func(o *testOptions) {
		o.Accept = func(Receipt, store.Reader) error { return os.ErrInvalid }
	})
	if after := readState(t, dir); !errors.Is(err, os.ErrInvalid) || after != before {
		t.Errorf("got %v and %+v; want the caller's error and %+v", err, after, before)
	}
}
