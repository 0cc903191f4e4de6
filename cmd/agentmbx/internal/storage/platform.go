package storage

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

func (l folderLocation) CheckVolume(p railway.Platform, log *slog.Logger) error {
	exists, err := sqlite.Exists(l.s.StoreDir)
	if err != nil {
		exists = false // let CheckStart explain why the store is inaccessible
	}
	start := railway.Start{
		StoreDir: l.s.StoreDir, Exists: exists, CutOff: !exists && WasInterrupted(l.s.StoreDir),
		Init: l.s.Platform.Init, Restore: l.s.RestoresAtStart(), Files: Files(l.s.StoreDir, l.s.Key),
	}
	if err := p.CheckStart(start); err != nil {
		return errkind.Refused(err)
	}
	if err != nil {
		return err
	}
	l.warnOfVolume(p, exists, log)
	return nil
}

// warnOfVolume logs what the next deploy or the loss of the volume would delete.
func (l folderLocation) warnOfVolume(p railway.Platform, exists bool, log *slog.Logger) {
	if !railway.InspectFolder(p.Volume).Mount {
		log.Warn("no volume is mounted, so the next deploy will delete the store; attach a volume to this service", "path", p.Volume)
	}
	inside, err := safefile.Within(time.Second/4, func() (bool, error) { return railway.Inside(l.s.BackupDir, p.Volume) })
	if !inside && l.s.BackupURL == "" && !errors.Is(err, safefile.ErrNotResponding) { // a hung folder is reported once the relay runs
		log.Warn("backups are not on the volume, so the next deploy will delete them; set MBX_BACKUP_DIR to a folder on the volume, or unset it", "backups", l.s.BackupDir, "volume", p.Volume)
	}
	if exists || l.s.RestoreFrom != "" || l.s.Key != "" { // no key will be generated
		return
	}
	if _, err := os.Lstat(filepath.Join(l.s.StoreDir, relay.KeyFile)); err != nil {
		log.Warn("MBX_RELAY_KEY is not set, so the relay key is generated on the volume and would be lost with it; keep a copy elsewhere", "file", filepath.Join(l.s.StoreDir, relay.KeyFile))
	}
}

// CheckVolume accepts any start, because PostgreSQL needs no volume.
func (databaseLocation) CheckVolume(railway.Platform, *slog.Logger) error { return nil }

// Files lists the files that a relay opens in dir. It includes relay.key unless secret
// supplies the key.
func Files(dir, secret string) (list []railway.File) {
	for _, path := range sqlite.Files(dir) {
		list = append(list, railway.File{Path: path, Write: true})
	}
	if secret == "" {
		list = append(list, railway.File{Path: filepath.Join(dir, relay.KeyFile)})
	}
	return list
}

// WasInterrupted reports whether an import or a restore in dir was interrupted. Opening the
// store then returns an error that explains how to recover.
func WasInterrupted(dir string) bool {
	return errors.Is(errors.Join(sqlite.CheckInterruptedImport(dir), restore.CheckInterrupted(dir)), sqlite.ErrInterrupted)
}
