package admin

import (
	"context"
	"fmt"
	"io"
	"path/filepath"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// DownloadAction selects a backup to download.
type DownloadAction struct {
	Action
	Name string `json:"name"` // see FindBackup
	// Offset skips that many bytes, to continue an interrupted download. Compare the result with
	// the manifest's SHA-256.
	Offset int64 `json:"offset,omitempty"`
	// RefusePlain refuses an unencrypted backup if the relay encrypts its backups.
	RefusePlain bool `json:"refuse_plain,omitempty"`
}

const opDownload = "backup-download"

// downloadLogEntry is the relay log entry of a download.
type downloadLogEntry struct {
	logHeader
	File   string `json:"file"`
	Offset int64  `json:"offset,omitempty"`
	Bytes  int64  `json:"bytes"` // the backup's size; releases before 0.12.0 omit it
}

// FindBackup returns the entry that has name as its path, URL or file name. It prefers a
// verified one, and then a local one. A folder and the bucket number their backups separately,
// so a file name also finds the bucket's only backup of that second. The error is ErrNotFound.
//
// Unless a backup has that name, [LatestBackup] finds the newest one. That has another error
// if the list is incomplete, or the newest backup cannot be read from here.
func FindBackup(list []backup.Entry, name string) (found backup.Entry, err error) {
	var copies []backup.Entry
	hint := "list them with agentmbx relay admin backups"
	for _, e := range list {
		named := e.Path == name || filepath.Base(e.Path) == name
		usable := e.Ours && e.Receipt.SHA256 != ""
		mayConcernIt := named || e.Receipt.File == "" // an unreadable location may have the backup
		switch {
		case usable && named && isPreferred(e, found):
			found = e
		case usable && offsite.IsURL(e.Path) && backupNumber().ReplaceAllString(filepath.Base(e.Path), "") == backupNumber().ReplaceAllString(name, ""):
			copies = append(copies, e)
		case e.Problem != "" && mayConcernIt:
			hint = e.Problem
		}
	}
	switch {
	case found.Path != "":
		return found, nil
	case IsLatest(name):
		return findLatest(list)
	case len(copies) == 1:
		return copies[0], nil
	}
	return found, fmt.Errorf("%w: this relay has no backup %.200q: %s", ErrNotFound, name, hint)
}

// isPreferred reports whether e is a better match than found, which is zero if there is none yet.
func isPreferred(e, found backup.Entry) bool {
	if found.Path == "" {
		return true
	}
	return e.Verified && !found.Verified
}

var backupNumber = lazyregexp.New(`-\d+\.db`)

// DownloadBackup implements [API], and logs the download before it begins.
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
	if a.Offset < 0 || a.Offset > max(e.Receipt.Bytes-1, 0) {
		return fmt.Errorf("%w: the offset is outside the backup", ErrBadRequest)
	}
	encrypts := len(l.o.Backups.Recipients) > 0 || l.o.EncryptionProblem() != ""
	if a.RefusePlain && !e.Receipt.Encrypted && encrypts {
		return fmt.Errorf("%w: %s is not encrypted, unlike this relay's regular backups, so its download requires full access", ErrRefused, filepath.Base(e.Path))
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
	if err := l.backups.Download(ctx, e.Path, a.Offset, w); err != nil || !e.Verified {
		return err
	}
	if err := l.recordDownload(ctx); err != nil {
		l.log.Error("cannot record that the download has finished", "actor", a.Actor, "file", e.Path, "err", err)
	}
	return nil
}
