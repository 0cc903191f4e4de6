package backup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// mailMarkSuffix names the file beside a replaced store that has the number of its items for which
// the restore had no space. That is a stored format. A damaged store has no manifest to put it in.
const mailMarkSuffix = ".mail"

// MailNote says why s must be kept for its mail, or returns "".
func (s ReplacedStore) MailNote() string {
	if s.LeftOutMail == 0 {
		return ""
	}
	return "it may have the only copy of " + display.Plural(s.LeftOutMail, "queued item") + " that a restore left out"
}

// leftOutMail returns the number of intact items that remain only in the replaced store.
func (r RestoreReceipt) leftOutMail() int64 { return r.NewerMail - r.Carried.DamagedMail }

// readMailMark returns the left-out items of the replaced store at path. A mark that cannot be
// read counts as one item, so that it still protects the store.
func readMailMark(path string) int64 {
	text, err := readSmall(path+mailMarkSuffix, 64)
	if isNotExist(err) {
		return 0
	}
	n, _ := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	return max(n, 1)
}

func writeMailMark(path string, items int64) error {
	return writeNew(path+mailMarkSuffix, fmt.Appendln(nil, items))
}

// clearSourceMark follows the restore of a replaced store, whose mail is now in the new store.
func (job *restoreJob) clearSourceMark() error {
	path := filepath.Join(job.StoreDir, rollbackFolder, filepath.Base(job.Source))
	if !(ReplacedStore{Path: path}).IsAt(job.File) || readMailMark(path) == 0 {
		return nil
	}
	return errors.Join(os.Remove(path+mailMarkSuffix), safefile.Sync(filepath.Dir(path)))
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
			err = errors.Join(err, os.Remove(s.Path+mailMarkSuffix))
		case s.LeftOutMail == 0 && filepath.Base(r.Rollback) == name && r.leftOutMail() > 0:
			err = errors.Join(err, writeMailMark(s.Path, r.leftOutMail()))
		}
	}
	return err
}
