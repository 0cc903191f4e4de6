package backup

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
)

// flipBit changes one bit of a file. A second call restores it.
func flipBit(t *testing.T, path string) {
	t.Helper()
	b := backuptest.ReadFile(t, path)
	b[len(b)/2] ^= 1
	backuptest.WriteFile(t, path, b)
}

// verifyAndRecord returns whether the newest backup is listed as verified afterwards.
func verifyAndRecord(ctx context.Context, t *testing.T, f *Folder, path string, w VerifyOptions) bool {
	t.Helper()
	if err := f.Record(Verify(ctx, path, w)); err != nil {
		t.Fatal(err)
	}
	list, _ := listed(t, f)
	return list[0].Verified
}

func TestFailureIsRecordedByAnyPath(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	file := takeBackup(t, f, s).File
	other := t.TempDir()
	if err := errors.Join(os.Symlink(f.Dir, other+"/link"), os.Link(file, other+"/hard.db")); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{file, f.Dir + "/../backups/" + filepath.Base(file), other + "/link/" + filepath.Base(file), other + "/hard.db"} {
		flipBit(t, file)
		if verifyAndRecord(t.Context(), t, f, path, VerifyOptions{}) {
			t.Errorf("%s: still verified after a failure", path)
		}
		flipBit(t, file)
		if !verifyAndRecord(t.Context(), t, f, path, VerifyOptions{}) {
			t.Errorf("%s: not verified after a good verification", path)
		}
	}
}

func TestInconclusiveVerificationMarksNothing(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	id := backuptest.NewIdentity(t)
	f.Recipients = []age.Recipient{id.Recipient()}
	file := takeBackup(t, f, s).File
	damagedCopy := filepath.Join(t.TempDir(), filepath.Base(file))
	backuptest.WriteFile(t, damagedCopy, backuptest.ReadFile(t, file)[:999])
	backuptest.WriteFile(t, damagedCopy+".json", backuptest.ReadFile(t, file+".json"))
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	ids := []age.Identity{id}
	for _, c := range []struct {
		name string
		ctx  context.Context
		path string
		want VerifyOptions
	}{
		{"no identity", t.Context(), file, VerifyOptions{}},
		{"another identity", t.Context(), file, VerifyOptions{Identities: []age.Identity{backuptest.NewIdentity(t)}}},
		{"another relay's key", t.Context(), file, VerifyOptions{Identities: ids, Key: backuptest.Key("another").Public()}},
		{"no scratch folder", t.Context(), file, VerifyOptions{Identities: ids, Scratch: file}},
		{"interrupted", cancelled, file, VerifyOptions{Identities: ids}},
		{"a damaged copy", t.Context(), damagedCopy, VerifyOptions{Identities: ids}},
	} {
		if !verifyAndRecord(c.ctx, t, f, c.path, c.want) {
			t.Fatalf("%s: got a failure; want no verdict", c.name)
		}
	}
	flipBit(t, file)
	if verifyAndRecord(t.Context(), t, f, file, VerifyOptions{}) {
		t.Error("a wrong checksum needs no identity: got verified; want failed")
	}
	flipBit(t, file)
	if verifyAndRecord(t.Context(), t, f, file, VerifyOptions{}) {
		t.Error("without the identity: got the failure cleared; want it kept")
	}
}

func TestFailedBackupDoesNotCountForRetention(t *testing.T) {
	f := fakeFolder(t, 2)
	f.addFake(t, 1, nil)
	f.addFake(t, 2, nil)
	backuptest.WriteFile(t, f.addFake(t, 3, nil)+failedSuffix, nil) // as a full disk leaves it
	for next, want := range [][]int64{{3, 2, 1}, {4, 3, 2}, {5, 4}} {
		if _, err := f.Prune(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, got := listed(t, f); !slices.Equal(got, want) {
			t.Errorf("got %v; want %v", got, want)
		}
		f.addFake(t, int64(next+4), nil)
	}
	if got := backuptest.NamesIn(t, f.Dir); len(got) != 6 {
		t.Errorf("got %v; want three backups and no failure record", got)
	}
}

func TestVerificationReportsAClearedMark(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	m := takeBackup(t, f, s)
	if err := f.RecordFailure(m.File, Failure{m.SHA256, backuptest.Day0, "items: disk I/O error (6410)"}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []bool{true, false} {
		r, err := Verify(t.Context(), m.File, VerifyOptions{})
		if err := f.RecordVerification(&r, err); err != nil || r.MarkCleared != want {
			t.Errorf("got cleared %v, %v; want %v", r.MarkCleared, err, want)
		}
	}
}
