package backup

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
)

// The commands are literal because stored manifests keep the wording of their release.
func TestTakenFrom(t *testing.T) {
	for _, tt := range []struct {
		name, command, dir string
		want               bool
	}{
		{"plain", "agentmbx relay restore /b/r.db --store-dir /data", "/data", true},
		{"encrypted", "agentmbx relay restore s3://b/r.db.age --store-dir /data --identity IDENTITY_FILE", "/data", true},
		{"quoted folder", "agentmbx relay restore /b/r.db --store-dir '/my data'", "/my data", true},
		{"other wording", "agentmbx restore --store-dir /data --from /b/r.db", "/data", true},
		{"longer name", "agentmbx relay restore /b/r.db --store-dir /data2", "/data", false},
		{"start of a quoted folder", "agentmbx relay restore /b/r.db --store-dir '/my data'", "/my", false},
		{"no manifest", "", "/data", false},
	} {
		if got := (Manifest{Restore: tt.command}).TakenFrom(tt.dir); got != tt.want {
			t.Errorf("%s: got %v; want %v", tt.name, got, tt.want)
		}
	}
}

// A backup fails if its manifest would be rejected when read.
func TestCreateValidatesItsManifest(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	file := filepath.Join(t.TempDir(), "x.db")
	f.Version = strings.Repeat("x", maxManifestBytes)
	for _, to := range []string{"", file} {
		if _, err := f.Create(t.Context(), s, to, nil); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "too large") {
			t.Errorf("to %q: got %v; want a refusal", to, err)
		}
	}
	if _, err := f.Create(t.Context(), s, file+"\xff", nil); !errors.Is(err, ErrRefused) {
		t.Errorf("a name that JSON cannot hold: got %v; want a refusal", err)
	}
	if got := append(backuptest.NamesIn(t, f.Dir), backuptest.NamesIn(t, filepath.Dir(file))...); len(got) > 0 {
		t.Errorf("got %v; want nothing left", got)
	}
}

func FuzzReceipt(f *testing.F) {
	r := Manifest{V: 1, Type: manifestType, At: backuptest.Day0, File: "/b/relay-20261130T031700Z-000001.db", N: 1, Bytes: 1, SHA256: strings.Repeat("0a", 32),
		RelayKey: backuptest.RelayKey.String(), Fingerprint: backuptest.RelayKey.Fingerprint(), Schema: 2, Verified: true}
	b, err := r.encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Add([]byte(`{"v":1,"type":"relay-backup","file":"../../etc/passwd"}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := parseManifest(b)
		if err != nil {
			return
		}
		if r.N < 0 || r.N > maxBackupNumber || r.Bytes < 1 || r.Fingerprint != r.key.Fingerprint() || filepath.Base(r.File) == "/" {
			t.Errorf("got %+v; want it refused", r)
		}
		again, err := r.encode()
		if err != nil {
			t.Fatal(err)
		}
		if len(again) > maxManifestBytes {
			return
		}
		if r2, err := parseManifest(again); err != nil || r2.N != r.N || r2.key != r.key || r2.SHA256 != r.SHA256 {
			t.Errorf("got %+v, %v; want what was written", r2, err)
		}
	})
}
