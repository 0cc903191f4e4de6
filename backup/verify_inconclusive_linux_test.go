package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"filippo.io/age"
	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// failReads makes every open descriptor of a file below dir return EIO, as the unmapped
// start of a process's memory does.
func failReads(t *testing.T, dir string) {
	t.Helper()
	mem, err := os.Open("/proc/self/mem")
	if err != nil {
		t.Skip(err)
	}
	defer mem.Close()
	for _, name := range backuptest.NamesIn(t, "/proc/self/fd") {
		fd, _ := strconv.Atoi(name)
		if target, _ := os.Readlink("/proc/self/fd/" + name); strings.HasPrefix(target, dir+"/") && !strings.HasSuffix(target, ".lock") {
			if err := unix.Dup3(int(mem.Fd()), fd, unix.O_CLOEXEC); err != nil {
				t.Error(err)
			}
		}
	}
}

// exhaustDescriptors makes every open fail with EMFILE until undo is called.
func exhaustDescriptors(t *testing.T) (undo func()) {
	var limit unix.Rlimit
	if err := errors.Join(unix.Getrlimit(unix.RLIMIT_NOFILE, &limit), unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Max: limit.Max})); err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
			t.Fatal(err)
		}
	}
}

// Each fault strikes at each point at which a verification reports progress.
func TestSystemErrorsAreNotDamage(t *testing.T) {
	for _, encrypted := range []bool{false, true} {
		s := backuptest.FilledStore(t, t.TempDir())
		backuptest.PutItem(t, s, backuptest.RelayKey, "large", 600<<10) // no page of its body is read before the integrity check
		f, id := folderOf(t, s), backuptest.NewIdentity(t)
		f.Dir = filepath.Join(t.TempDir(), "backups")
		if encrypted {
			f.Recipients = []age.Recipient{id.Recipient()}
		}
		file := takeBackup(t, f, s).File
		for name, strike := range map[string]func(cancel func()) (undo func()){
			"EIO":       func(func()) func() { failReads(t, f.Dir); return func() {} },
			"EMFILE":    func(func()) func() { return exhaustDescriptors(t) },
			"cancelled": func(cancel func()) func() { cancel(); return func() {} },
		} {
			unchecked := 0
			for point, last := -1, 0; point <= last; point++ { // the first run has no fault, and counts the points
				ctx, cancel := context.WithCancel(t.Context())
				undo, calls := func() {}, 0
				if point == 0 {
					undo = strike(cancel)
				}
				v := &verification{path: file, oneCore: true, VerifyOptions: VerifyOptions{Identities: []age.Identity{id}, Scratch: f.Dir, Progress: func(string, int64, int64) {
					if calls++; calls == point {
						undo = strike(cancel)
					}
				}}}
				r, err := v.runAndReport(ctx)
				undo()
				cancel()
				last = max(last, calls)
				if err != nil {
					unchecked++
				}
				what := fmt.Sprintf("encrypted %v, %s at point %d", encrypted, name, point)
				if !r.Good && (!errors.Is(err, ErrUnchecked) || errors.Is(err, ErrBad) || r.Damage() != "") {
					t.Errorf("%s: got %v, %q; want that it could not be checked", what, err, r.Fault())
				}
				if err := f.Record(r, err); err != nil {
					t.Fatal(err)
				}
				if list, _ := listed(t, f); !list[0].Verified {
					t.Fatalf("%s: got the mark %q", what, list[0].Problem)
				}
			}
			if unchecked < 3 {
				t.Errorf("encrypted %v, %s: the fault struck %d times; want at least 3", encrypted, name, unchecked)
			}
		}
	}
}

// SQLite calls an unread page malformed, both in a query and in its integrity check.
func TestUnreadPagesAreNotDamage(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	file := takeBackup(t, f, s).File
	for name, read := range map[string]func(*sqlite.File) error{
		"check": func(f *sqlite.File) error { return f.Check(t.Context()) },
		"contents": func(f *sqlite.File) error {
			_, err := f.Contents(t.Context(), sqlite.ContentsOptions{Wires: true})
			return err
		},
	} {
		db, err := sqlite.OpenFile(file, "")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := db.Rows(); err != nil { // the pages that lead to the mail are now in the cache
			t.Fatal(err)
		}
		failReads(t, f.Dir)
		if err := errors.Join(read(db), db.Close()); sqlite.Damaged(err) || !sqlite.Unwritable(err) {
			t.Errorf("%s: got %v; want an I/O error", name, err)
		}
	}
}
