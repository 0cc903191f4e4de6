package backup

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// leftOutMail returns the number of intact items that remain only in the replaced store.
func (r RestoreReceipt) leftOutMail() int64 { return r.NewerMail - r.Carried.DamagedMail }

// clearSourceMark follows the restore of a replaced store, whose mail is now in the new store.
func (job *restoreJob) clearSourceMark() error {
	path := filepath.Join(job.StoreDir, rollback.FolderName, filepath.Base(job.Source))
	if !(ReplacedStore{Path: path}).IsAt(job.File) || rollback.ReadMailMark(path) == 0 {
		return nil
	}
	return errors.Join(os.Remove(path+rollback.MailMarkSuffix), safefile.Sync(filepath.Dir(path)))
}

// MarkLeftOutMail updates [ReplacedStore.LeftOutMail] after the restores of an older release, which
// neither sets nor clears it. receipts are those of the relay log, newest first.
func MarkLeftOutMail(storeDir string, receipts []RestoreReceipt) error {
	list, err := ListReplaced(storeDir)
	for _, s := range list {
		name := filepath.Base(s.Path)
		last := slices.IndexFunc(receipts, func(r RestoreReceipt) bool {
			return filepath.Base(r.Rollback) == name || filepath.Base(r.Source) == name
		})
		if last < 0 {
			continue
		}
		switch r := receipts[last]; {
		case s.LeftOutMail > 0 && filepath.Base(r.Source) == name:
			err = errors.Join(err, os.Remove(s.Path+rollback.MailMarkSuffix))
		case s.LeftOutMail == 0 && filepath.Base(r.Rollback) == name && r.leftOutMail() > 0:
			err = errors.Join(err, rollback.WriteMailMark(s.Path, r.leftOutMail()))
		}
	}
	return err
}
