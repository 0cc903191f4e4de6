package backup

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// writeCopy saves a copy that was taken the given number of days after its store was created.
func writeCopy(t *testing.T, dir string, day int, change func(*Manifest)) Manifest {
	t.Helper()
	at := backuptest.Day0.AddDate(0, 0, day)
	m := Manifest{V: 1, Type: manifestType, At: at, File: "relay-" + at.Format("20060102T150405.000Z") + ".db", Bytes: 4,
		SHA256: strings.Repeat("0", 64), Epoch: "current", Schema: 1, Verified: true, StoreCreated: backuptest.Day0, key: backuptest.RelayKey}
	if change != nil {
		change(&m)
	}
	m.File, m.RelayKey, m.Fingerprint = filepath.Join(dir, m.File), m.key.String(), m.key.Fingerprint()
	b, err := m.encode()
	testkit.NoError(t, err)
	backuptest.WriteFile(t, m.File, []byte("copy"))
	backuptest.WriteFile(t, m.File+manifestSuffix, b)
	return m
}

func copiesBefore(t *testing.T, latest Manifest) *OlderCopies {
	t.Helper()
	c, err := ListOlderCopies(t.Context(), filepath.Dir(latest.File), latest)
	testkit.NoError(t, err)
	return c
}

func TestOlderCopies(t *testing.T) {
	t.Parallel()
	numbered := func(storeDir string) func(*Manifest) {
		return func(m *Manifest) {
			m.N, m.File = 7, "relay-20261201T031700Z-000007.db"
			m.Restore = RestoreCommand(m.File, storeDir, false)
		}
	}
	unknownStore := func(m *Manifest) { m.StoreCreated, m.Epoch = time.Time{}, "other" }
	for _, tt := range []struct {
		name           string
		day            int
		change         func(*Manifest)
		removed, warns bool
	}{
		{name: "this store", day: 1, removed: true},
		{name: "this store with a slow clock", day: -1, removed: true},
		{name: "before a restore", day: 1, change: func(m *Manifest) { m.Epoch = "other" }, removed: true},
		{name: "download", day: 1, change: numbered(DownloadStoreDir), removed: true},
		{name: "old manifest of this epoch", day: 1, change: func(m *Manifest) { m.StoreCreated = time.Time{} }, removed: true},
		{name: "old manifest of another epoch", day: 1, change: unknownStore},
		{name: "old manifest of a lost store", day: -1, change: unknownStore, warns: true},
		{name: "lost store", day: -1, change: func(m *Manifest) { m.StoreCreated = backuptest.Day0.AddDate(-1, 0, 0) }, warns: true},
		{name: "later store", day: 1, change: func(m *Manifest) { m.StoreCreated = m.At }},
		{name: "another relay", day: -1, change: func(m *Manifest) { m.key = backuptest.Key("other").Public() }},
		{name: "newer", day: 10},
		{name: "the relay's own backup", day: 1, change: numbered("/data")},
		{name: "named", day: 1, change: func(m *Manifest) { m.File = "relay-before-upgrade.db" }},
		{name: "redacted", day: 1, change: func(m *Manifest) { m.Redacted = true }},
		{name: "unreadable manifest", day: 1, change: func(m *Manifest) { m.V = 2 }},
		{name: "another file", day: 1, change: func(m *Manifest) { m.Bytes++ }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			older := writeCopy(t, dir, tt.day, tt.change)
			c := copiesBefore(t, writeCopy(t, dir, 9, nil))
			_, warns := c.NewestPredatesStore()
			testkit.Equal(t, "warns", warns, tt.warns)
			removed, err := c.Prune(1)
			testkit.NoError(t, err)
			testkit.Equal(t, "removed", slices.Contains(removed, older.File), tt.removed)
			testkit.Equal(t, "files", len(backuptest.NamesIn(t, dir)), 4-2*len(removed))
		})
	}
}

func TestOlderCopiesCountOnlyGoodOnes(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var copies []Manifest
	for day := range 5 {
		copies = append(copies, writeCopy(t, dir, day, nil))
	}
	testkit.NoError(t, os.Remove(copies[0].File)) // an interrupted removal
	testkit.NoError(t, os.Truncate(copies[3].File, 1))
	if removed, err := copiesBefore(t, copies[3]).Prune(1); !errors.Is(err, ErrRefused) || len(removed) > 0 {
		t.Errorf("after a damaged copy: got %q, %v; want ErrRefused", removed, err)
	}
	removed, err := copiesBefore(t, copies[4]).Prune(2)
	if want := []string{copies[0].File, copies[1].File}; err != nil || !slices.Equal(removed, want) {
		t.Errorf("got %q, %v; want %q", removed, err, want)
	}
}

func TestFindRecentCopy(t *testing.T) {
	t.Parallel()
	now := backuptest.Day0.AddDate(0, 0, 1).Add(time.Hour)
	current := Manifest{RelayKey: backuptest.RelayKey.String(), Epoch: "current", StoreCreated: backuptest.Day0}
	dated := func(d time.Duration) func(*Manifest) { return func(m *Manifest) { m.At = now.Add(d) } }
	for _, tt := range []struct {
		name   string
		change func(*Manifest)
		spoil  func(path string) error
		want   bool
	}{
		{name: "good", want: true},
		{name: "before a restore", change: func(m *Manifest) { m.Epoch = "other" }, want: true},
		{name: "a clock that is a minute ahead", change: dated(time.Minute), want: true},
		{name: "the future", change: dated(time.Hour)},
		{name: "too old", change: dated(-2 * time.Hour)},
		{name: "saved long before its date", spoil: func(path string) error { return os.Chtimes(path, now, now.Add(-2*time.Hour)) }},
		{name: "another relay", change: func(m *Manifest) { m.key = backuptest.Key("other").Public() }},
		{name: "another store", change: func(m *Manifest) { m.StoreCreated = now }},
		{name: "redacted", change: func(m *Manifest) { m.Redacted = true }},
		{name: "no file", spoil: os.Remove},
		{name: "no manifest", spoil: func(path string) error { return os.Remove(path + manifestSuffix) }},
		{name: "marked", spoil: func(path string) error { return os.WriteFile(path+failedSuffix, nil, 0o600) }},
		{name: "other bytes", change: func(m *Manifest) { m.SHA256 = strings.Repeat("0", 64) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			m := writeCopy(t, dir, 1, func(m *Manifest) {
				m.SHA256 = fmt.Sprintf("%x", sha256.Sum256([]byte("copy")))
				if tt.change != nil {
					tt.change(m)
				}
			})
			testkit.NoError(t, os.Chtimes(m.File, now, now))
			if tt.spoil != nil {
				testkit.NoError(t, tt.spoil(m.File))
			}
			got, err := FindRecentCopy(t.Context(), &Folder{Dir: dir, Now: func() time.Time { return now }}, 2*time.Hour, current.SharesStore)
			testkit.NoError(t, err)
			testkit.Equal(t, "found", got != nil, tt.want)
		})
	}
}
