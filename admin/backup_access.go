package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"io"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// WithBackupAccess returns an API like [ReadOnly] that may also take a regular backup, and download
// or drill a listed one. It accepts no other file, no identity and no option of a backup.
func WithBackupAccess(s API) API {
	return backupAccess{API: ReadOnly(s), full: s}
}

// backupAccess embeds a read-only API, which refuses every write that is not below.
type backupAccess struct {
	API
	full API
}

func refuseBackupAccess(what string) error {
	return fmt.Errorf("%w: %s access may not %s", errkind.ErrRefused, relay.TokenForBackups, what)
}

func (b backupAccess) Status(ctx context.Context) (Status, error) {
	s, err := b.API.Status(ctx)
	s.MayBackUp = err == nil
	return s, err
}

func (b backupAccess) StartJob(ctx context.Context, q jobs.Request) (jobs.Run, error) {
	q, err := b.allowedRequest(ctx, q)
	if err != nil {
		return jobs.Run{}, err
	}
	return b.full.StartJob(ctx, q)
}

func (b backupAccess) PlanJob(ctx context.Context, q jobs.Request) (Plan, error) {
	q, err := b.allowedRequest(ctx, q)
	if err != nil {
		return Plan{}, err
	}
	return b.full.PlanJob(ctx, q)
}

func (b backupAccess) DownloadBackup(ctx context.Context, a DownloadAction, w io.Writer) error {
	a.RefusePlain = true
	return b.full.DownloadBackup(ctx, a, w)
}

// allowedRequest checks a request and returns a copy with only the permitted fields, so that no
// unchecked argument reaches the job.
func (b backupAccess) allowedRequest(ctx context.Context, q jobs.Request) (allowed jobs.Request, err error) {
	if q.Job != JobBackup && q.Job != JobDrill && q.Job != JobDrillFile {
		return allowed, refuseBackupAccess("start any job but a regular backup or a drill")
	}
	var a struct {
		BackupArgs
		Identity string `json:"identity"`
	}
	if len(q.Args) > 0 && json.Unmarshal(q.Args, &a) != nil {
		return allowed, fmt.Errorf("%w: the job's arguments are malformed", errkind.ErrBadRequest)
	}
	allowed = jobs.Request{Job: q.Job, By: q.By}
	switch {
	case a.Identity != "", len(q.Secret) > 0:
		return allowed, refuseBackupAccess("give the relay an age identity")
	case a.BackupArgs != BackupArgs{File: a.File}, q.Confirm:
		return allowed, refuseBackupAccess("use --plain, --redact, --take-over or --new-folder")
	case q.Job == JobDrillFile:
		allowed.Args, err = b.listedDrillArgs(ctx, a.File)
	case a.File != "":
		return allowed, refuseBackupAccess("name a path on the relay's machine")
	}
	return allowed, err
}

// listedDrillArgs returns the arguments of a drill of a listed backup.
func (b backupAccess) listedDrillArgs(ctx context.Context, name string) (json.RawMessage, error) {
	list, err := b.Backups(ctx)
	if err != nil {
		return nil, err
	}
	e, err := restore.Find(list, name)
	if err != nil {
		return nil, fmt.Errorf("%w: %v", refuseBackupAccess("drill a file that the relay does not list"), err)
	}
	return json.Marshal(DrillArgs{File: e.Path})
}
