package admin

import (
	"context"
	"fmt"
	"io"
	"path/filepath"

	"github.com/agentmbx/agentmbx/backup"
)

// Downloader is implemented by a Service that can send a backup.
type Downloader interface {
	// DownloadBackup writes a backup to w as it is stored. The caller compares it with
	// the size and SHA-256 that Backups lists. A read-only Service refuses it, because a
	// backup contains every host's sealed mail and metadata.
	DownloadBackup(ctx context.Context, a DownloadAction, w io.Writer) error
}

// DownloadAction selects a backup to download.
type DownloadAction struct {
	Action
	Name string `json:"name"` // see FindBackup
}

// downloadLogEntry is the relay log entry of a download.
type downloadLogEntry struct {
	logHeader
	File string `json:"file"`
}

// FindBackup returns the entry that has name as its path, URL or file name. It prefers a
// verified one, and then a local one. The error is ErrNotFound.
func FindBackup(list []backup.Entry, name string) (found backup.Entry, err error) {
	for _, e := range list {
		if e.Ours && e.Receipt.SHA256 != "" && (e.Path == name || filepath.Base(e.Path) == name) && (found.Path == "" || e.Verified && !found.Verified) {
			found = e
		}
	}
	if found.Path == "" {
		err = fmt.Errorf("%w: this relay has no backup %.200q: list them with agentmbx relay admin backups", ErrNotFound, name)
	}
	return found, err
}

// DownloadBackup implements Downloader, and logs the download before it begins.
func (l *Local) DownloadBackup(ctx context.Context, a DownloadAction, w io.Writer) error {
	if err := a.validate(reasonOptional); err != nil {
		return err
	}
	list, err := l.Backups(ctx)
	if err != nil {
		return err
	}
	e, err := FindBackup(list, a.Name)
	if err != nil {
		return err
	}
	if err := l.appendLog(ctx, "backup-download", downloadLogEntry{newLogHeader("backup-download", l.storeTime(), a.Action), e.Path}); err != nil {
		// A full or damaged store is a reason to download a backup.
		l.log.Error("cannot record the download in the relay log; downloading anyway", "actor", a.Actor, "file", e.Path, "err", err)
	}
	return l.backups.Download(ctx, e.Path, w)
}
