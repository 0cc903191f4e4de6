package backupjobs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// planTimeout limits a plan, because the backup folder may hang.
const planTimeout = 10 * time.Second

// PlanJob describes what a backup, drill or verification would do, or returns why it would be refused.
func (m *Manager) PlanJob(ctx context.Context, q jobs.Request) (string, error) {
	var a admin.BackupArgs
	switch {
	case len(q.Args) > 0 && json.Unmarshal(q.Args, &a) != nil:
		return "", fmt.Errorf("%w: the job's arguments are invalid", errkind.ErrBadRequest)
	case q.Job == admin.JobDrill:
		return safefile.Within(planTimeout, func() (string, error) { return m.planDrill(ctx, q) })
	case q.Job != admin.JobBackup && a.File == "":
		return "", fmt.Errorf("%w: the job %s requires a file", errkind.ErrBadRequest, q.Job)
	case q.Job != admin.JobBackup && q.Job != admin.JobBackupFile:
		return "check " + a.File, nil
	}
	return safefile.Within(planTimeout, func() (string, error) { return m.planBackup(ctx, a, q.Confirm) })
}

func (m *Manager) planDrill(ctx context.Context, q jobs.Request) (effect string, err error) {
	const testRestore = "test a restore of the newest verified backup"
	var a admin.DrillArgs
	_ = json.Unmarshal(q.Args, &a) // PlanJob has checked the arguments, which may be empty
	t := &jobs.Task{AskedBy: q.By, Secret: q.Secret}
	ids, err := m.checkDrill(t, a)
	if err != nil {
		return "", err
	}
	if m.bucketWorker != nil {
		if _, _, err = m.findOffsite(ctx, ""); errors.Is(err, fs.ErrNotExist) {
			err = fmt.Errorf("%w: %w", errkind.ErrNotFound, err)
		}
		return testRestore, err
	}
	if err := m.Folder.Check(); err != nil {
		return "", err
	}
	_, _, err = m.chooseDrillFile(ctx, t, len(ids) > 0)
	return testRestore, err
}

func (m *Manager) planBackup(ctx context.Context, a admin.BackupArgs, newFolder bool) (effect string, err error) {
	f := m.currentFolder()
	encrypted := len(f.Recipients) > 0 && !a.Plain
	effect = "write an unencrypted backup to "
	if encrypted {
		effect = "write an encrypted backup to "
	} else if !a.Plain {
		err = m.CheckEncryption(ctx)
	}
	if a.File != "" {
		errDestination := f.CheckDestination(a.File)
		err = cmp.Or(err, errDestination)
	}
	if a.File != "" || a.Redact {
		return effect + cmp.Or(a.File, f.StoreDir), err
	}
	effect += f.Dir
	if m.bucketWorker != nil {
		effect += ", upload it"
		errUpload := m.bucketWorker.checkUpload(encrypted)
		err = cmp.Or(err, errUpload)
	}
	if folderErr := f.CheckDestination(""); !newFolder || !errors.Is(folderErr, backup.ErrFolderGone) {
		err = cmp.Or(err, folderErr)
	}
	errArgs := m.CheckArgs(a)
	if !f.KeepAll {
		effect += fmt.Sprintf(" and keep the newest %d scheduled and %s", f.Keep, display.Plural(f.Keep, "unscheduled backup"))
		if f.KeepDaily > 0 {
			effect += ", and each day's last for " + display.Plural(f.KeepDaily, "day")
		}
	}
	return effect, cmp.Or(errArgs, err)
}
