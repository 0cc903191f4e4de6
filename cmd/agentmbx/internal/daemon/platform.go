package daemon

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// onPlatform reports whether this process runs on Railway.
func onPlatform() bool {
	_, on := config.Platform()
	return on
}

// checkPlatform refuses a start that would lose data on the platform, and warns of settings
// that risk a later loss. It runs before any file is created.
func checkPlatform(s config.Settings, log *slog.Logger) error {
	p, on := config.Platform()
	if !on {
		return nil
	}
	for _, f := range p.Faults {
		log.Warn("ignoring an invalid Railway variable", "variable", f.Name, "want", f.Want)
	}
	if s.DatabaseURL != "" { // PostgreSQL needs no volume
		return nil
	}
	exists, err := sqlite.Exists(s.StoreDir)
	if err != nil {
		exists = false // let CheckStart explain why the store is inaccessible
	}
	start := railway.Start{
		StoreDir: s.StoreDir, Exists: exists, CutOff: !exists && storage.WasInterrupted(s.StoreDir),
		Init: s.Platform.Init, Restore: s.RestoresAtStart(), Files: storage.Files(s.StoreDir, s.Key),
	}
	if err := p.CheckStart(start); err != nil {
		return errkind.Refused(err)
	}
	if err != nil {
		return err
	}
	warnPlatform(s, p, exists, log)
	return nil
}

func warnPlatform(s config.Settings, p railway.Platform, exists bool, log *slog.Logger) {
	if !railway.InspectFolder(p.Volume).Mount {
		log.Warn("no volume is mounted, so the next deploy will delete the store; attach a volume to this service", "path", p.Volume)
	}
	inside, err := safefile.Within(time.Second/4, func() (bool, error) { return railway.Inside(s.BackupDir, p.Volume) })
	if !inside && s.BackupURL == "" && !errors.Is(err, safefile.ErrNotResponding) { // a hung folder is reported once the relay runs
		log.Warn("backups are not on the volume, so the next deploy will delete them; set MBX_BACKUP_DIR to a folder on the volume, or unset it", "backups", s.BackupDir, "volume", p.Volume)
	}
	if exists || s.RestoreFrom != "" || s.Key != "" { // no key will be generated
		return
	}
	if _, err := os.Lstat(filepath.Join(s.StoreDir, relay.KeyFile)); err != nil {
		log.Warn("MBX_RELAY_KEY is not set, so the relay key is generated on the volume and would be lost with it; keep a copy elsewhere", "file", filepath.Join(s.StoreDir, relay.KeyFile))
	}
}
