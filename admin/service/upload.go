package service

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service/internal/backupjobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const maxUploadName = 1024

// errUploadToReplica also refuses a drill, because a proxy need not send two requests to one replica.
var errUploadToReplica = errkind.Refused(errors.New("replicas accept no uploads, because the parts could reach different replicas: " +
	"drill the file on this machine with MBX_RELAY_KEY set, or restore it as docs/operate/replicas.md describes"))

func validateUpload(a admin.UploadAction) error {
	badName := a.Name == "" || len(a.Name) > maxUploadName || !utf8.ValidString(a.Name) || strings.Contains(a.Name, "/") || strings.ContainsFunc(a.Name, admin.IsControlChar)
	switch {
	case badName:
		return fmt.Errorf("%w: the file's name must be 1 to %d bytes of UTF-8, without slashes or control characters: rename the file", errkind.ErrBadRequest, maxUploadName)
	case a.Bytes < 1:
		return fmt.Errorf("%w: the file must not be empty", errkind.ErrBadRequest)
	case len(a.SHA256) != 64 || strings.Trim(a.SHA256, "0123456789abcdef") != "":
		return fmt.Errorf("%w: sha256 must be 64 lowercase hexadecimal digits", errkind.ErrBadRequest)
	case len(a.Manifest) > admin.MaxUploadManifest:
		return fmt.Errorf("%w: the manifest exceeds %d bytes", errkind.ErrBadRequest, admin.MaxUploadManifest)
	}
	return a.Action.Validate(reasonOptional)
}

// uploadLogEntry is the relay log entry for the start of an upload.
type uploadLogEntry struct {
	logHeader
	Name   string `json:"name"`
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`
	ID     string `json:"id"`
}

// BeginUpload implements [APIWriter].
func (l *Local) BeginUpload(ctx context.Context, a admin.UploadAction) (admin.Upload, error) {
	if l.o.Store.IsShared() {
		return admin.Upload{}, errUploadToReplica
	}
	if err := validateUpload(a); err != nil {
		return admin.Upload{}, err
	}
	if state, ok := l.uploads.resume(a); ok {
		return state, nil
	}
	releaseSpace := l.backups.HoldSpace(ctx)
	if err := l.freeForUpload(ctx, a); err != nil {
		releaseSpace(!a.DryRun)
		return admin.Upload{}, err
	}
	state, isNew, err := l.uploads.begin(a, func() { releaseSpace(false) })
	if !isNew {
		releaseSpace(false)
	}
	if err != nil || !isNew {
		return state, err
	}
	entry := uploadLogEntry{newLogHeader("upload", l.now(), a.Action), a.Name, a.Bytes, a.SHA256, state.ID}
	// A retry does not log again, so a lost connection must not cancel the entry.
	if err := l.appendLog(context.WithoutCancel(ctx), "upload", entry); err != nil {
		// Continue, because the operator needs a restore most when the store is damaged.
		l.log.Error("cannot record the upload in the relay log; accepting it anyway", "actor", a.Actor, "name", a.Name, "err", err)
	}
	return state, nil
}

// freeForUpload refuses a file, unless the store's disk has space for it and for its drill or
// restore. It drops local copies of backups if that makes the space.
func (l *Local) freeForUpload(ctx context.Context, a admin.UploadAction) error {
	dir, sizes := l.o.Backups.StoreDir, backup.SizesOfUpload(a.Bytes, a.Manifest).WithDownload()
	space := l.Reclaimer(a.Actor)
	space.DryRun = a.DryRun
	space.FreeForWork(ctx, dir, sizes)
	free, disk, err := safefile.Space(dir)
	if err != nil {
		return fmt.Errorf("check the free space in %s: %w", dir, err)
	}
	if need := backup.DrillSpace(sizes.Plain, disk); free < need {
		return space.Explain(fmt.Errorf("%w: %w in %s to receive and check this file: %s needed, %s free",
			errkind.ErrRefused, backup.ErrNoSpace, dir, display.Size(need), display.Size(free)))
	}
	return nil
}

// WriteUpload implements [APIWriter].
func (l *Local) WriteUpload(ctx context.Context, p admin.UploadPart, content io.Reader) (admin.Upload, error) {
	state, err := l.uploads.checkPart(p)
	if err != nil {
		return admin.Upload{}, err
	}
	// No lock is held during a read, so a part whose connection hangs does not delay its repetition.
	buffer := make([]byte, 64<<10)
	for offset, end := p.Offset, p.Offset+p.Bytes; offset < end; {
		n, readErr := content.Read(buffer[:min(int64(len(buffer)), end-offset)])
		if ctx.Err() != nil {
			return admin.Upload{}, context.Cause(ctx)
		}
		if state, err = l.uploads.write(p.ID, offset, buffer[:n]); err != nil || readErr == io.EOF {
			return state, err
		}
		if readErr != nil {
			return admin.Upload{}, readErr
		}
		offset += int64(n)
	}
	return state, nil
}

// planUploadedRestore is [Local.PlanRestore] for an upload.
func (l *Local) planUploadedRestore(a admin.RestoreAction) (admin.RestoreState, error) {
	// Take the file first, because begin discards an earlier plan, which may be of the same upload.
	file, err := l.uploads.take(a.Upload)
	if err != nil {
		return admin.RestoreState{}, err
	}
	a.File, a.CopyOf = file.path, file.label
	state, err := l.parts.Restores.begin(a, l.log, func(ctx context.Context, id string, progress func(string, int64, int64)) (wrapped RestorePlan, _ error) {
		defer func() {
			if wrapped == nil {
				file.release()
			}
		}()
		plan, err := l.planWithClaim(ctx, id, a, progress)
		if err != nil {
			return nil, err
		}
		return uploadedPlan{plan, file.release}, nil
	})
	if err != nil {
		file.release()
	}
	return state, err
}

// uploadedPlan releases its upload when it is discarded or has been carried out.
type uploadedPlan struct {
	RestorePlan
	release func()
}

var _ RestorePreparer = uploadedPlan{}

func (p uploadedPlan) Prepare(ctx context.Context, actor string) error {
	if preparer, ok := p.RestorePlan.(RestorePreparer); ok {
		return preparer.Prepare(ctx, actor)
	}
	return nil
}

func (p uploadedPlan) Discard() {
	p.RestorePlan.Discard()
	p.release()
}

func (p uploadedPlan) Restart(actor string, done func(restore.Receipt, error)) {
	p.RestorePlan.Restart(actor, func(receipt restore.Receipt, err error) {
		p.release() // the backup after the restore needs the space
		done(receipt, err)
	})
}

// drillUpload is [JobDrillFile] for an upload.
func (l *Local) drillUpload(ctx context.Context, t *jobs.Task, a admin.DrillArgs) (o backupjobs.Outcome, err error) {
	if a.File != "" {
		return o, fmt.Errorf("%w: give either a file or an upload", errkind.ErrBadRequest)
	}
	file, err := l.uploads.take(a.Upload)
	if err != nil {
		return o, err
	}
	defer file.release()
	a.File = file.path
	return l.backups.DrillUpload(ctx, t, a, file.label)
}
