package backupjobs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/errkind"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/safefile"
)

// PlanJob describes what a backup, drill or verification would do, or returns why it would be refused.
func (m *Manager) PlanJob(ctx context.Context, q jobs.Request) (string, error) {
	var a BackupArgs
	switch {
	case len(q.Args) > 0 && json.Unmarshal(q.Args, &a) != nil:
		return "", fmt.Errorf("%w: the job's arguments are invalid", errkind.ErrBadRequest)
	case q.Job == "drill":
		return "test a restore of the newest verified backup, and remove old backups if that needs their disk space", nil
	case q.Job != JobBackup && a.File == "":
		return "", fmt.Errorf("%w: the job %s requires a file", errkind.ErrBadRequest, q.Job)
	case q.Job != JobBackup && q.Job != JobBackupFile:
		return "check " + a.File, nil
	}
	return safefile.Within(10*time.Second, func() (string, error) { return m.planBackup(ctx, a, q.Confirm) })
}

func (m *Manager) planBackup(ctx context.Context, a BackupArgs, newFolder bool) (effect string, err error) {
	f := m.currentFolder()
	encrypted := len(f.Recipients) > 0 && !a.Plain
	effect = "write an unencrypted backup to "
	if encrypted {
		effect = "write an encrypted backup to "
	} else if !a.Plain {
		err = m.CheckEncryption(ctx)
	}
	if a.File != "" && !strings.HasSuffix(a.File, "/") {
		errDestination := f.CheckDestination(a.File)
		err = cmp.Or(err, errDestination)
	}
	if a.File != "" || a.Redact {
		return effect + cmp.Or(a.File, f.StoreDir), err
	}
	effect += f.Dir
	if m.bucket != nil {
		effect += ", upload it"
		errUpload := m.bucket.checkUpload(encrypted)
		err = cmp.Or(err, errUpload)
	}
	if folderErr := f.Check(); !newFolder || !errors.Is(folderErr, backup.ErrFolderGone) {
		err = cmp.Or(err, folderErr)
	}
	errArgs := m.CheckArgs(a)
	return fmt.Sprintf("%s and keep the newest %d", effect, f.Keep), cmp.Or(errArgs, err)
}
