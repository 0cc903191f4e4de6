package service

import (
	"context"
	"fmt"
	"io"
	"path/filepath"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

const opDownload = "backup-download"

// downloadLogEntry is the relay log entry of a download.
type downloadLogEntry struct {
	logHeader
	File   string `json:"file"`
	Offset int64  `json:"offset,omitempty"`
	Bytes  int64  `json:"bytes"` // the backup's size; releases before 0.12.0 omit it
}

// DownloadBackup implements [admin.API], and logs the download before it begins.
func (l *Local) DownloadBackup(ctx context.Context, a admin.DownloadAction, w io.Writer) error {
	if err := a.Validate(reasonOptional); err != nil {
		return err
	}
	list, err := l.Backups(ctx)
	if err != nil {
		return err
	}
	e, err := restore.Find(list, a.Name)
	if err != nil {
		return err
	}
	if a.Offset < 0 || a.Offset > max(e.Receipt.Bytes-1, 0) {
		return fmt.Errorf("%w: the offset is outside the backup", errkind.ErrBadRequest)
	}
	encrypts := len(l.o.Backups.Recipients) > 0 || l.o.EncryptionProblem() != ""
	if a.RefusePlain && !e.Receipt.Encrypted && encrypts {
		return fmt.Errorf("%w: %s is not encrypted, unlike this relay's regular backups, so its download requires full access", errkind.ErrRefused, filepath.Base(e.Path))
	}
	entry := downloadLogEntry{newLogHeader(opDownload, l.now(), a.Action), e.Path, a.Offset, e.Receipt.Bytes}
	if err := l.appendLog(ctx, opDownload, entry); err != nil {
		// Continue, because the operator needs a backup most when the store is full or damaged.
		l.log.Error("cannot record the download in the relay log; downloading anyway", "actor", a.Actor, "file", e.Path, "err", err)
	}
	// Only a verified backup is known to have the size in its manifest.
	if response, ok := w.(interface{ SetLength(int64) }); ok && e.Verified {
		response.SetLength(e.Receipt.Bytes - a.Offset)
	}
	if err := l.backups.Download(ctx, e.Path, a.Offset, w); err != nil {
		return err
	}
	if !e.Verified || e.FormerKey { // it is no recent copy
		return nil
	}
	if err := l.recordDownload(ctx); err != nil {
		l.log.Error("cannot record that the download has finished", "actor", a.Actor, "file", e.Path, "err", err)
	}
	return nil
}
