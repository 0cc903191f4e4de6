package daemon

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
)

// checkPlatform warns about or refuses a start on Railway, and never creates a file.
func TestCheckPlatform(t *testing.T) {
	volume := filepath.Join(t.TempDir(), "data")
	tests := []struct {
		name    string
		prepare func(t *testing.T)
		s       config.Settings
		want    []string // exactly the expected warnings
		refused string
	}{
		{"elsewhere", func(t *testing.T) { t.Setenv("RAILWAY_SERVICE_NAME", ""); t.Setenv("RAILWAY_VOLUME_MOUNT_PATH", "") }, config.Settings{StoreDir: "/none"}, nil, ""},
		{"no volume", func(t *testing.T) { t.Setenv("RAILWAY_VOLUME_MOUNT_PATH", "") }, config.Settings{StoreDir: volume}, nil, "has no volume"},
		{"not asked for", func(*testing.T) {}, config.Settings{Key: "a key", StoreDir: volume}, nil, "MBX_RELAY_INIT=1"},
		{"asked for", func(*testing.T) {}, config.Settings{Key: "a key", StoreDir: volume, BackupDir: volume + "/backups", Platform: config.PlatformSettings{Init: true}}, nil, ""},
		{"restore", func(*testing.T) {}, config.Settings{Key: "a key", StoreDir: volume, BackupDir: volume + "/backups", RestoreFrom: "/b.db"}, nil, ""},
		{"key will be generated", func(*testing.T) {}, config.Settings{StoreDir: volume, BackupDir: volume + "/backups", Platform: config.PlatformSettings{Init: true}}, []string{"MBX_RELAY_KEY is not set"}, ""},
		{"backups elsewhere", func(*testing.T) {}, config.Settings{Key: "a key", StoreDir: volume, BackupDir: "/tmp/backups", Platform: config.PlatformSettings{Init: true}}, []string{"backups are not on the volume"}, ""},
		{"a hostile variable", func(t *testing.T) { t.Setenv("RAILWAY_PUBLIC_DOMAIN", "evil\nlevel=error") },
			config.Settings{Key: "a key", StoreDir: volume, BackupDir: volume + "/backups", Platform: config.PlatformSettings{Init: true}}, []string{"variable=RAILWAY_PUBLIC_DOMAIN"}, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			clitest.NoPlatform(t)
			t.Setenv("RAILWAY_SERVICE_NAME", "relay")
			t.Setenv("RAILWAY_VOLUME_MOUNT_PATH", volume)
			if err := os.MkdirAll(filepath.Join(volume, "lost+found"), 0o700); err != nil {
				t.Fatal(err)
			}
			tt.prepare(t)
			var out bytes.Buffer
			err := checkPlatform(tt.s, slog.New(slog.NewTextHandler(&out, nil)))
			asWanted := err == nil
			if tt.refused != "" {
				asWanted = err != nil && cmdutil.ExitCode(err) == cmdutil.CodeRefused && strings.Contains(err.Error(), tt.refused)
			}
			if !asWanted {
				t.Errorf("got %v; want %q and exit code 3", err, tt.refused)
			}
			want := tt.want
			if err == nil && tt.name != "elsewhere" {
				want = append(want, "no volume is mounted") // the test's volume is a plain folder
			}
			if got := strings.Count(out.String(), "\n"); got != len(want) {
				t.Errorf("got %d warnings, %s; want %d", got, out.String(), len(want))
			}
			for _, w := range want {
				if !strings.Contains(out.String(), w) {
					t.Errorf("got %s; want %q", out.String(), w)
				}
			}
			if left, err := os.ReadDir(volume); err != nil || len(left) != 1 {
				t.Errorf("got %v, %v on the volume; want nothing made", left, err)
			}
		})
	}
}
