package backup

import (
	"context"
	sqldriver "database/sql/driver"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	driver "modernc.org/sqlite"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Each kind of bad file fails the expected checks, with and without its manifest.
func TestVerifyBadFiles(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	good := takeBackup(t, folderOf(t, s), s)
	for _, c := range backuptest.BadFiles {
		for _, receipt := range []bool{true, false} {
			name, want := c.Name+" with its receipt", c.With
			if !receipt {
				name, want = c.Name+" alone", c.Without
			}
			t.Run(name, func(t *testing.T) {
				path := filepath.Join(t.TempDir(), "backup.db")
				backuptest.WriteFile(t, path, backuptest.ReadFile(t, good.File))
				if receipt {
					backuptest.WriteFile(t, path+".json", backuptest.ReadFile(t, good.File+".json"))
				}
				c.Spoil(t, path)
				before := backuptest.NamesIn(t, filepath.Dir(path))
				r, err := Verify(t.Context(), path, VerifyOptions{Key: backuptest.RelayKey, Now: testkit.NewClock(backuptest.Day0).Now})
				if err != nil {
					t.Fatal(err)
				}
				if got := failedChecks(r); got != want || r.Good != (want == "") {
					t.Errorf("got failures %q, good %v; want %q: %+v", got, r.Good, want, r.Checks)
				}
				if texts := fmt.Sprint(r.Checks); want != "" && !strings.Contains(texts, c.Says) && receipt {
					t.Errorf("got %s; want %q in it", texts, c.Says)
				}
				if (r.Err() == nil) != r.Good || !r.Good && !errors.Is(r.Err(), ErrBad) {
					t.Errorf("got %v; want ErrBad for a bad file", r.Err())
				}
				if got := backuptest.NamesIn(t, filepath.Dir(path)); fmt.Sprint(got) != fmt.Sprint(before) {
					t.Errorf("got %v beside the file; want %v", got, before)
				}
			})
		}
	}
}

// These files pass SQLite's integrity check, so only the additional checks can reject them.
func TestVerifyFindsWhatIntegrityCheckMisses(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	good := takeBackup(t, folderOf(t, s), s)
	for _, name := range []string{
		"20 flipped bytes in free space", "20 flipped bytes in an item's body", "a newer schema", "another program's database",
		"an item that was changed", "another relay's store",
	} {
		i := slices.IndexFunc(backuptest.BadFiles, func(c backuptest.BadFile) bool { return c.Name == name })
		if i < 0 {
			t.Fatalf("badFiles has no case %q", name)
		}
		c := backuptest.BadFiles[i]
		path := filepath.Join(t.TempDir(), "backup.db")
		backuptest.WriteFile(t, path, backuptest.ReadFile(t, good.File))
		c.Spoil(t, path)
		if got := integrityCheck(t, path); got != "ok" {
			t.Errorf("%s: got %q from integrity_check; want ok, or this shows nothing", c.Name, got)
		}
		if r, err := Verify(t.Context(), path, VerifyOptions{Key: backuptest.RelayKey}); err != nil || r.Good {
			t.Errorf("%s: got good %v, %v; want a bad file", c.Name, r.Good, err)
		}
	}
}

func integrityCheck(t testing.TB, path string) string {
	t.Helper()
	c, err := (&driver.Driver{}).Open("file:" + path + "?immutable=1")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	st, err := c.Prepare("PRAGMA integrity_check")
	if err != nil {
		t.Fatal(err)
	}
	defer st.Close()
	rows, err := st.(sqldriver.StmtQueryContext).QueryContext(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	row := make([]sqldriver.Value, 1)
	if err := rows.Next(row); err != nil && err != io.EOF {
		t.Fatal(err)
	}
	return fmt.Sprint(row[0])
}

// A good backup passes every check, with or without its manifest and an expected key. A
// missing file is an error.
func TestVerifyGoodFile(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	good := takeBackup(t, f, s)
	all := "file, receipt, sha256, store, checksum, relay key, facts, integrity, items, records, times, date"
	alone := filepath.Join(t.TempDir(), "elsewhere.db")
	backuptest.WriteFile(t, alone, backuptest.ReadFile(t, good.File))
	for _, path := range []string{good.File, alone} {
		for _, key := range []wire.PublicKey{backuptest.RelayKey, {}} {
			r, err := Verify(t.Context(), path, VerifyOptions{Key: key})
			var got []string
			for _, c := range r.Checks {
				got = append(got, c.Name)
			}
			if err != nil || !r.Good || strings.Join(got, ", ") != all || r.Contents != good.Contents || r.SHA256 != good.SHA256 || r.Totals.Items != 20 || r.Rows["items"] != 19 {
				t.Errorf("%s: got %+v, %v; want every check to pass", path, r, err)
			}
		}
	}
	if _, err := Verify(t.Context(), filepath.Join(f.Dir, "none.db"), VerifyOptions{}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: got %v; want that it does not exist", err)
	}
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if r, err := Verify(ctx, good.File, VerifyOptions{}); !errors.Is(err, context.Canceled) || r.Good {
		t.Errorf("stopped: got good %v, %v; want no verdict", r.Good, err)
	}
}

// A live store's database is refused before it is opened, because closing the file would
// release the process's locks on it.
func TestVerifyLiveStore(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	r, err := Verify(t.Context(), filepath.Join(s.Dir(), sqlite.FileName), VerifyOptions{Key: backuptest.RelayKey})
	if err != nil || failedChecks(r) != "file" || r.SHA256 != "" || !strings.Contains(r.Fault(), "store that is in use") {
		t.Errorf("got %+v, %v; want it refused unread", r, err)
	}
	backuptest.PutItem(t, s, backuptest.Key("beta").Public(), "after", 100)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	r, err = Verify(t.Context(), filepath.Join(s.Dir(), sqlite.FileName), VerifyOptions{Key: backuptest.RelayKey})
	if err != nil || !r.Good || !strings.Contains(fmt.Sprint(r.Checks), "none: the file was not written by") {
		t.Errorf("at rest: got %+v, %v; want it good, without a checksum", r, err)
	}
}

// A store that was started from a backup must not keep the backup's checksum.
func TestVerifyStoreFromABackup(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	good := takeBackup(t, folderOf(t, s), s)
	dir := t.TempDir()
	backuptest.WriteFile(t, filepath.Join(dir, sqlite.FileName), backuptest.ReadFile(t, good.File))
	grown := backuptest.OpenFixedStore(t, dir)
	backuptest.PutItem(t, grown, backuptest.Key("beta").Public(), "newer", 5000)
	if err := grown.Close(); err != nil {
		t.Fatal(err)
	}
	if r, err := Verify(t.Context(), filepath.Join(dir, sqlite.FileName), VerifyOptions{Key: backuptest.RelayKey}); err != nil || !r.Good {
		t.Errorf("got %+v, %v; want it good", r, err)
	}
}

// A backup dated in the future gets a warning but is not refused, because it may be the only one.
func TestVerifyFutureIsAWarning(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	f.Now = testkit.NewClock(backuptest.Day0.AddDate(0, 0, 40)).Now
	good := takeBackup(t, f, s)
	r, err := Verify(t.Context(), good.File, VerifyOptions{Key: backuptest.RelayKey, Now: testkit.NewClock(backuptest.Day0).Now})
	last := r.Checks[len(r.Checks)-1]
	if err != nil || !r.Good || last.Name != CheckDate || !strings.Contains(last.Text, "WARNING") {
		t.Errorf("got %+v, %v; want a good file with a warning", r, err)
	}
}

// An invalid manifest fails its own check, and the backup is still verified.
func TestVerifyBadManifest(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	good := takeBackup(t, folderOf(t, s), s)
	text := string(backuptest.ReadFile(t, good.File+".json"))
	for name, receipt := range map[string]string{
		"empty":             "",
		"no JSON":           "relay backup",
		"huge":              text + strings.Repeat(" ", maxManifestBytes),
		"another type":      strings.Replace(text, "relay-backup", "relay-restore", 1),
		"a newer one":       strings.Replace(text, `"v": 1`, `"v": 2`, 1),
		"a member twice":    strings.Replace(text, `"v": 1,`, `"v": 1, "v": 1,`, 1),
		"a number too big":  strings.Replace(text, `"n": 1`, `"n": 9223372036854775807`, 1),
		"a negative number": strings.Replace(text, `"n": 1`, `"n": -1`, 1),
		"a hash in capital": strings.Replace(text, good.SHA256, strings.ToUpper(good.SHA256), 1),
		"another key's":     strings.Replace(text, good.Fingerprint, backuptest.Key("x").Public().Fingerprint(), 1),
		"no file":           strings.Replace(text, good.File, "", 1),
	} {
		path := filepath.Join(t.TempDir(), "backup.db")
		backuptest.WriteFile(t, path, backuptest.ReadFile(t, good.File))
		backuptest.WriteFile(t, path+".json", []byte(receipt))
		r, err := Verify(t.Context(), path, VerifyOptions{Key: backuptest.RelayKey})
		if err != nil || failedChecks(r) != "receipt" {
			t.Errorf("%s: got %q, %v; want a bad receipt alone: %+v", name, failedChecks(r), err, r.Checks)
		}
	}
	path := filepath.Join(t.TempDir(), "backup.db")
	backuptest.WriteFile(t, path, backuptest.ReadFile(t, good.File))
	if err := os.Mkdir(path+".json", 0o700); err != nil {
		t.Fatal(err)
	}
	if r, err := Verify(t.Context(), path, VerifyOptions{Key: backuptest.RelayKey}); err != nil || failedChecks(r) != "receipt" {
		t.Errorf("a folder: got %q, %v; want a bad receipt", failedChecks(r), err)
	}
}

// Each wrong field of a manifest fails the expected check.
func TestVerifyLyingReceipt(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	good := takeBackup(t, folderOf(t, s), s)
	for name, c := range map[string]struct {
		lie  func(*Manifest)
		want string
	}{
		"the size":     {func(r *Manifest) { r.Bytes++ }, "sha256"},
		"the hash":     {func(r *Manifest) { r.SHA256 = r.Contents }, "sha256"},
		"the epoch":    {func(r *Manifest) { r.Epoch = "another" }, "facts"},
		"the items":    {func(r *Manifest) { r.Items++ }, "facts"},
		"the hosts":    {func(r *Manifest) { r.Enrolments-- }, "facts"},
		"the schema":   {func(r *Manifest) { r.Schema = 1 }, "facts"},
		"the contents": {func(r *Manifest) { r.Contents = r.SHA256 }, "items"},
		"the key": {func(r *Manifest) {
			k := backuptest.Key("another").Public()
			r.RelayKey, r.Fingerprint = k.String(), k.Fingerprint()
		}, "facts"},
		"encryption": {func(r *Manifest) { r.Encrypted, r.PlainSHA256 = true, r.SHA256 }, "receipt"},
	} {
		path := filepath.Join(t.TempDir(), "backup.db")
		backuptest.WriteFile(t, path, backuptest.ReadFile(t, good.File))
		lying := good
		c.lie(&lying)
		b, err := lying.encode()
		if err != nil {
			t.Fatal(err)
		}
		backuptest.WriteFile(t, path+".json", b)
		if r, err := Verify(t.Context(), path, VerifyOptions{Key: backuptest.RelayKey}); err != nil || failedChecks(r) != c.want {
			t.Errorf("%s: got %q, %v; want %s", name, failedChecks(r), err, c.want)
		}
	}
}

// A store that has not been served for days has an old heartbeat, so the manifest's later
// time takes precedence.
func TestTakenAt(t *testing.T) {
	beat := backuptest.Day0
	for _, tt := range []struct {
		name    string
		receipt *Manifest
		want    time.Time
	}{
		{"no receipt", nil, beat},
		{"taken later", &Manifest{At: beat.Add(72 * time.Hour)}, beat.Add(72 * time.Hour)},
		{"by a clock that was behind", &Manifest{At: beat.Add(-time.Hour)}, beat},
	} {
		r := Report{Receipt: tt.receipt}
		r.Info.Heartbeat = beat
		if got := r.TakenAt(); !got.Equal(tt.want) {
			t.Errorf("%s: got %v; want %v", tt.name, got, tt.want)
		}
	}
}
