package screens

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

func TestTypeable(t *testing.T) {
	for name, want := range map[string]string{"studio": "studio", "": "other", "ann’s": "other", " a": "other", "a\x1b[0m": "other", strings.Repeat("w", 51): "other"} {
		if got := typeable(name, "other"); got != want {
			t.Errorf("%q: got %q; want %q", name, got, want)
		}
	}
}

// The command quotes paths for the shell. For a remote relay it comes from the backup's manifest.
func TestRestoreCommand(t *testing.T) {
	b := backup.Entry{Path: "/data/it's here/b.db", Receipt: backup.Manifest{Restore: "agentmbx relay restore b.db"}}
	restoreCommand := func(e kit.Env) string {
		command, _ := howToRestore(e, b)
		return command
	}
	if got, want := restoreCommand(kit.Env{StoreDir: "/data"}), `agentmbx relay restore '/data/it'\''s here/b.db' --store-dir /data`; got != want {
		t.Errorf("got %s; want %s", got, want)
	}
	if got := restoreCommand(kit.Env{}); got != b.Receipt.Restore {
		t.Errorf("remote relay: got %s; want %s", got, b.Receipt.Restore)
	}
	if text := newBackup(backupRow{Copies: []backup.Entry{b}}).View(kit.Env{Width: 80, Height: 40}); strings.Contains(text, "agentmbx relay restore") || !strings.Contains(text, "Do not restore") {
		t.Errorf("got\n%s\nwant no restore command for another relay's backup", text)
	}
}

func TestRestoreAdviceForARunningRelay(t *testing.T) {
	b := backup.Entry{Path: "/data/b.db.age", Verified: true, Ours: true, Receipt: backup.Manifest{Encrypted: true}}
	status := admin.Status{Setup: &admin.Setup{Railway: true, RestoresByRestart: true, AgeIdentity: true}}
	for selection, e := range map[string]kit.Env{
		"--store-dir /data":       {StoreDir: "/data"},
		"--context prod":          {ContextFlag: "--context prod"},
		"--url https://r.example": {RelayName: "https://r.example"},
	} {
		e.Status, e.Width, e.Height = status, 100, 40
		text, want := newBackup(backupRow{Copies: []backup.Entry{b}}).View(e), "agentmbx relay restore /data/b.db.age --restart "+selection
		if !strings.Contains(text, want) || strings.Contains(text, "stop") || strings.Contains(text, "--identity") {
			t.Errorf("got\n%s\nwant only %s", text, want)
		}
	}
}
