package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// maxFetches limits how many backups one command takes, if overlapping runs prune each before
// its download begins.
const maxFetches = 3

// fetchBackup has a remote relay take a regular backup, and downloads it to a.File. It returns
// the copy's manifest and the original's path, even with an error if the relay failed only
// after it had taken the backup. The manifest records source.
func fetchBackup(ctx context.Context, e cmdutil.Streams, svc admin.API, a admin.BackupArgs, source string) (_ backup.Manifest, atRelay string, _ error) {
	if err := checkFetch(a); err != nil {
		return backup.Manifest{}, "", err
	}
	action := admin.Action{Actor: cmdutil.Actor()}
	for attempt := 1; ; attempt++ {
		run, jobErr := connect.QueueJob(ctx, e, svc, backupRequest(admin.BackupArgs{Plain: a.Plain}, false))
		if run.ID < 0 && len(run.Result) > 0 { // a read-only database has prevented only the upload, and the manifest says so
			jobErr = nil
		}
		taken, err := backupOfRun(ctx, svc, run, jobErr)
		if err != nil {
			return backup.Manifest{}, "", err
		}
		taken.DownloadedFrom = source
		var saved backup.Manifest
		err = connect.AskRunner(ctx, svc, run, func() (err error) {
			saved, err = Download(ctx, e, svc, admin.DownloadAction{Action: action, Name: taken.File}, taken, a.File)
			return err
		})
		if errors.Is(err, errkind.ErrNotFound) && taken.Offsite != "" { // another replica may have responded
			saved, err = Download(ctx, e, svc, admin.DownloadAction{Action: action, Name: taken.Offsite}, taken, a.File)
		}
		if err == nil {
			saved.Offsite, saved.Pruned, saved.Warning = taken.Offsite, taken.Pruned, taken.Warning
			return saved, taken.File, jobErr
		}
		if !errors.Is(err, errkind.ErrNotFound) || attempt == maxFetches {
			return backup.Manifest{}, "", errors.Join(fmt.Errorf("the relay took the backup %s, but no copy was saved: %w", filepath.Base(taken.File), err), jobErr)
		}
	}
}

// checkFetch refuses what fetchBackup could not finish, before the relay does any work.
func checkFetch(a admin.BackupArgs) error {
	if a.Redact {
		return errkind.Refused(errors.New("a redacted backup cannot be downloaded: run this command on the relay's machine"))
	}
	return new(backup.Folder).CheckDestination(a.File)
}

// planFetch is the dry run of fetchBackup.
func planFetch(ctx context.Context, svc admin.API, a admin.BackupArgs) (admin.Plan, error) {
	if err := checkFetch(a); err != nil {
		return admin.Plan{}, err
	}
	plan, err := svc.PlanJob(ctx, backupRequest(admin.BackupArgs{Plain: a.Plain}, false))
	plan.Effect += "; then download it to " + a.File + " and verify the copy"
	return plan, err
}

// backupOfRun returns the regular backup that a run has taken. A run has no result if its upload
// failed, or if the relay has restarted since. Runs never overlap, so its backup is the one from that time.
func backupOfRun(ctx context.Context, svc admin.API, run jobs.Run, jobErr error) (backup.Manifest, error) {
	if jobErr == nil && len(run.Result) > 0 {
		return parseManifest(run)
	}
	if run.Outcome == "" {
		return backup.Manifest{}, jobErr
	}
	list, err := svc.Backups(ctx)
	for _, e := range list {
		m := e.Receipt
		isRegular := e.Ours && e.Verified && m.N > 0 && !offsite.IsURL(e.Path)
		if isRegular && !m.At.Before(run.StartedAt.Truncate(time.Millisecond)) && !m.At.After(run.FinishedAt) {
			return m, nil
		}
	}
	if jobErr == nil {
		jobErr = fmt.Errorf("the relay took a backup and then restarted, and does not list it: %s", run.Detail)
	}
	return backup.Manifest{}, errors.Join(jobErr, err)
}

// Download saves the backup at the path or URL a.Name, whose manifest is m, as file or in that
// folder. It returns the manifest that it wrote beside the copy.
func Download(ctx context.Context, e cmdutil.Streams, svc admin.API, a admin.DownloadAction, m backup.Manifest, file string) (backup.Manifest, error) {
	if info, err := os.Stat(file); err == nil && info.IsDir() {
		file = filepath.Join(file, filepath.Base(m.File))
	}
	return saveBackup(m, file, backup.DownloadStoreDir, func(w io.Writer) error {
		show, finish := cmdutil.ProgressBar(e, "download")
		defer finish()
		out := &progressWriter{to: w, show: show, total: m.Bytes}
		err := downloadAll(ctx, svc, a, out)
		began := out.done > 0 || errors.Is(err, errEndedEarly)
		switch {
		case out.err != nil:
			return fmt.Errorf("save the backup on this machine: %w", out.err)
		case err != nil && began:
			return explainUnfinished(ctx, svc, a.Name, err)
		}
		return err
	})
}

// explainUnfinished returns the error of a download that began and then stopped with err. A file
// that is too short ends as a response that a proxy has cut does, so the relay's list decides.
func explainUnfinished(ctx context.Context, svc admin.API, name string, err error) error {
	if admin.Kind(err) == "" && ctx.Err() == nil {
		list, listErr := svc.Backups(ctx)
		if listErr != nil {
			err = fmt.Errorf("%w; the relay's backups cannot be listed either: %v", err, listErr)
		}
		for _, e := range list {
			if e.Path == name && e.Ours && !e.Verified {
				return fmt.Errorf("%s: %w: %s (%v); use a different backup", name, backup.ErrBad, e.Problem, err)
			}
		}
	}
	return fmt.Errorf("the download did not finish: %w; if it fails again, run agentmbx relay admin backups verify %s", err, name)
}

// errEndedEarly means that a response seemed complete, but lacked the end of the backup.
var errEndedEarly = errors.New("the response ended early")

// leastProgress is how much more must have been downloaded to start the count of failures again.
const leastProgress = 64 << 10

// downloadAll continues a download that a remote relay's proxy or the network has interrupted.
// It goes by the manifest's size, because a response need not have a length. It returns nil once
// that many bytes have arrived, and the caller checks them.
func downloadAll(ctx context.Context, svc admin.API, a admin.DownloadAction, out *progressWriter) error {
	var interruption error
	var countedFrom int64 // out.done when the count of failures began
	for failures := 1; ; failures++ {
		a.Offset = out.done
		err := svc.DownloadBackup(ctx, a, out)
		if err == nil {
			err = fmt.Errorf("%w, after %d of %d bytes", errEndedEarly, out.done, out.total)
		}
		switch {
		case out.err != nil:
			return out.err
		case out.done > 0 && out.done >= out.total:
			return nil
		case a.Offset > 0 && errors.Is(err, errkind.ErrNotFound): // another replica may have responded
		default:
			interruption = err
		}
		if out.done-countedFrom >= leastProgress {
			failures, countedFrom = 1, out.done
		}
		if !connect.AwaitRetry(ctx, svc, interruption, failures) {
			return err
		}
	}
}

type progressWriter struct {
	to          io.Writer
	show        func(stage string, done, total int64)
	done, total int64
	err         error // of the last write, which is no fault of the relay
}

func (p *progressWriter) Write(b []byte) (n int, _ error) {
	n, p.err = p.to.Write(b)
	p.done += int64(n)
	p.show("backup", p.done, p.total)
	return n, p.err
}
