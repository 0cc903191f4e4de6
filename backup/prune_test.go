package backup

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// fakeFolder returns an empty folder for fake backups, which are enough to test retention.
func fakeFolder(t testing.TB, keep int) *Folder {
	t.Helper()
	return &Folder{Dir: t.TempDir(), StoreDir: t.TempDir(), Key: backuptest.RelayKey, Keep: keep, Version: "test",
		Log: slog.New(slog.DiscardHandler), Now: testkit.NewClock(backuptest.Day0).Now}
}

// addFake adds a fake backup with number n. change, if not nil, edits its manifest.
func (f *Folder) addFake(t testing.TB, n int64, change func(r *Manifest)) string {
	t.Helper()
	return f.addFakeAt(t, filepath.Join(f.Dir, f.backupName(backuptest.Day0.Add(time.Duration(n)*time.Hour), n)), n, change)
}

func (f *Folder) addFakeAt(t testing.TB, path string, n int64, change func(r *Manifest)) string {
	t.Helper()
	r := Manifest{V: 1, Type: manifestType, At: backuptest.Day0, File: path, N: n, Bytes: 4, SHA256: wire.HashHex([]byte("mail")), Schema: 2, Verified: true,
		RelayKey: backuptest.RelayKey.String(), Fingerprint: backuptest.RelayKey.Fingerprint()}
	if change != nil {
		change(&r)
	}
	b, err := r.encode()
	if err != nil {
		t.Fatal(err)
	}
	backuptest.WriteFile(t, path, []byte("mail"))
	backuptest.WriteFile(t, path+".json", b)
	return path
}

func describePlan(list []Decision) (out []string) {
	for _, d := range list {
		verb := "keep"
		if d.Remove {
			verb = "remove"
		}
		out = append(out, fmt.Sprintf("%d %s: %s", d.N, verb, d.Why))
	}
	return out
}

func TestPlan(t *testing.T) {
	another := backuptest.Key("another").Public()
	for _, c := range []struct {
		name  string
		keep  int
		plant func(t *testing.T, f *Folder)
		want  []string
		err   error
	}{
		{"nothing", 7, func(*testing.T, *Folder) {}, nil, nil},
		{"one", 1, func(t *testing.T, f *Folder) { f.addFake(t, 1, nil) }, []string{"1 keep: newest verified"}, nil},
		{"nine of which seven are kept", 7, func(t *testing.T, f *Folder) {
			for n := range int64(9) {
				f.addFake(t, n+1, nil)
			}
		}, []string{"9 keep: newest verified", "8 keep: one of the last 7 scheduled", "7 keep: one of the last 7 scheduled", "6 keep: one of the last 7 scheduled", "5 keep: one of the last 7 scheduled",
			"4 keep: one of the last 7 scheduled", "3 keep: one of the last 7 scheduled", "2 remove: older than the last 7 scheduled", "1 remove: older than the last 7 scheduled"}, nil},
		{"the number decides, not the clock", 1, func(t *testing.T, f *Folder) {
			f.addFake(t, 1, func(r *Manifest) { r.At = backuptest.Day0.AddDate(10, 0, 0) })
			f.addFake(t, 2, func(r *Manifest) { r.At = backuptest.Day0.AddDate(-10, 0, 0) })
		}, []string{"2 keep: newest verified", "1 remove: older than the last 1 scheduled"}, nil},
		{"what does not count takes no place", 2, func(t *testing.T, f *Folder) {
			f.addFake(t, 1, nil)
			f.addFake(t, 2, nil)
			f.addFake(t, 3, nil)
			f.addFake(t, 4, func(r *Manifest) { r.Verified = false })
			f.addFake(t, 5, func(r *Manifest) { r.Bytes = 5 })
			if err := os.Remove(f.addFake(t, 6, nil)); err != nil {
				t.Fatal(err)
			}
			f.addFake(t, 7, func(r *Manifest) { r.RelayKey, r.Fingerprint = another.String(), another.Fingerprint() })
			backuptest.WriteFile(t, f.addFake(t, 8, nil)+".json", []byte("{"))
			f.addFake(t, 9, func(r *Manifest) { r.File = "/elsewhere/" + f.backupName(backuptest.Day0, 1) })
		}, []string{
			fmt.Sprintf("9 keep: its manifest describes another file, %q: never pruned", "relay-20261130T031700Z-000001.db"),
			"8 keep: its manifest cannot be used: PATH/relay-20261130T111700Z-000008.db.json: invalid backup manifest: malformed JSON: never pruned",
			"7 keep: it belongs to another relay, " + another.Fingerprint() + ": never pruned",
			"6 keep: its file is missing: kept; check it with agentmbx relay verify FILE",
			"5 keep: it has 4 bytes, its manifest says 5: kept; check it with agentmbx relay verify FILE",
			"4 keep: not verified: kept; check it with agentmbx relay verify FILE",
			"3 keep: newest verified", "2 keep: one of the last 2 scheduled", "1 remove: older than the last 2 scheduled"}, nil},
		{"files of the operator's choosing", 1, func(t *testing.T, f *Folder) {
			f.addFake(t, 1, nil)
			f.addFake(t, 2, nil)
			f.addFakeAt(t, filepath.Join(f.Dir, "mine.db"), 0, nil)
		}, []string{"2 keep: newest verified", "1 remove: older than the last 1 scheduled", "0 keep: written to a file that you named: never pruned"}, nil},
		{"numbers that are not those of their names", 1, func(t *testing.T, f *Folder) {
			f.addFake(t, 1, nil)
			f.addFake(t, 2, nil)
			f.addFake(t, 3, func(r *Manifest) { r.N = 0 })
			f.addFake(t, 4, func(r *Manifest) { r.N = maxBackupNumber })
			f.addFakeAt(t, filepath.Join(f.Dir, "mine.db"), 5, nil)
		}, []string{
			"999999999999999 keep: its manifest has the number 999999999999999, which differs from its name: never pruned",
			"5 keep: its manifest has the number 5, which differs from its name: never pruned",
			"2 keep: newest verified", "1 remove: older than the last 1 scheduled",
			"0 keep: its manifest has the number 0, which differs from its name: never pruned"}, nil},
		{"the newest was overwritten", 2, func(t *testing.T, f *Folder) {
			for n := range int64(3) {
				f.addFake(t, n+1, nil)
			}
			backuptest.WriteFile(t, f.addFake(t, 4, nil), make([]byte, 4))
			backuptest.WriteFile(t, f.addFake(t, 5, nil), []byte("MAIL"))
		}, []string{
			"5 keep: the file changed after it was verified: its SHA-256 differs from its manifest: kept; check it with agentmbx relay verify FILE",
			"4 keep: the file changed after it was verified: its SHA-256 differs from its manifest: kept; check it with agentmbx relay verify FILE",
			"3 keep: newest verified", "2 keep: one of the last 2 scheduled", "1 remove: older than the last 2 scheduled"}, nil},
		{"all were overwritten", 1, func(t *testing.T, f *Folder) {
			backuptest.WriteFile(t, f.addFake(t, 1, nil), make([]byte, 4))
			backuptest.WriteFile(t, f.addFake(t, 2, nil), make([]byte, 4))
		}, []string{
			"2 keep: the file changed after it was verified: its SHA-256 differs from its manifest: kept; check it with agentmbx relay verify FILE",
			"1 keep: the file changed after it was verified: its SHA-256 differs from its manifest: kept; check it with agentmbx relay verify FILE"}, ErrRefused},
		{"no verified one would be left", 1, func(t *testing.T, f *Folder) {
			f.addFake(t, 1, func(r *Manifest) { r.Verified = false })
		}, []string{"1 keep: not verified: kept; check it with agentmbx relay verify FILE"}, ErrRefused},
		{"to keep none", 0, func(t *testing.T, f *Folder) { f.addFake(t, 1, nil) }, nil, ErrRefused},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := fakeFolder(t, c.keep)
			c.plant(t, f)
			was := backuptest.NamesIn(t, f.Dir)
			plan, err := f.Plan(t.Context())
			got := describePlan(plan)
			for i := range got {
				got[i] = strings.ReplaceAll(got[i], f.Dir, "PATH")
			}
			if !errors.Is(err, c.err) || !reflect.DeepEqual(got, c.want) {
				t.Errorf("got %v,\n%s; want %v,\n%s", err, strings.Join(got, "\n"), c.err, strings.Join(c.want, "\n"))
			}
			if now := backuptest.NamesIn(t, f.Dir); !reflect.DeepEqual(now, was) {
				t.Errorf("got %v; want %v: a plan changes nothing", now, was)
			}
			gone := map[string]bool{}
			for _, d := range plan {
				if d.Remove && err == nil {
					gone[filepath.Base(d.Path)], gone[filepath.Base(d.Path)+".json"] = true, true
				}
			}
			var want []string
			for _, n := range was {
				if !gone[n] {
					want = append(want, n)
				}
			}
			if _, err := f.Prune(t.Context()); !errors.Is(err, c.err) {
				t.Errorf("prune: got %v; want %v", err, c.err)
			}
			now := slices.DeleteFunc(backuptest.NamesIn(t, f.Dir), func(name string) bool { return strings.HasSuffix(name, failedSuffix) })
			if !reflect.DeepEqual(now, want) {
				t.Errorf("after the prune: got %v; want %v", now, want)
			}
		})
	}
}

// Pruning does not remove a file that changed after it was listed.
func TestPruneRefusesWhatChanged(t *testing.T) {
	f := fakeFolder(t, 1)
	old := f.addFake(t, 1, nil)
	f.addFake(t, 2, nil)
	list, err := f.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	backuptest.WriteFile(t, old, []byte("somebody else's by now"))
	if err := f.removeBackup(list[1]); !errors.Is(err, ErrRefused) {
		t.Errorf("got %v; want a refusal", err)
	}
	if string(backuptest.ReadFile(t, old)) != "somebody else's by now" {
		t.Error("the file was touched")
	}
}
