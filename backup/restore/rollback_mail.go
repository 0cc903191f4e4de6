package restore

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// leftOutMail returns the number of intact items that remain only in the replaced store.
func (r Receipt) leftOutMail() int64 { return r.NewerMail - r.Carried.DamagedMail }

// clearSourceMark follows the restore of a replaced store, whose mail is now in the new store.
func (j *job) clearSourceMark() error {
	path := filepath.Join(j.StoreDir, rollback.FolderName, filepath.Base(j.source))
	if !(backup.ReplacedStore{Path: path}).IsAt(j.path) || rollback.ReadMailMark(path) == 0 {
		return nil
	}
	return errors.Join(os.Remove(path+rollback.MailMarkSuffix), safefile.Sync(filepath.Dir(path)))
}

// MarkLeftOutMail updates [backup.ReplacedStore.LeftOutMail] after the restores of an older release, which
// neither sets nor clears it. receipts are those of the relay log, newest first.
func MarkLeftOutMail(storeDir string, receipts []Receipt) error {
	list, err := backup.ListReplaced(storeDir)
	for _, s := range list {
		name := filepath.Base(s.Path)
		last := slices.IndexFunc(receipts, func(r Receipt) bool {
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
