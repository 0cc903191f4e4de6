package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// DrillArgs are the arguments of [JobDrill] and [JobDrillFile]. File is an absolute
// path or an s3:// URL for JobDrillFile. It is empty for JobDrill, which uses the
// newest verified backup, off-site if there is a bucket. Identity is the path of an age
// identity file, whose content may be sent in [jobs.Request.Secret] instead of being read.
type DrillArgs struct {
	File     string `json:"file"`
	Identity string `json:"identity"`
}

func (l *Local) drill(ctx context.Context, t *jobs.Task) (string, error) {
	var a DrillArgs
	if err := args(t, &a); err != nil {
		return "", err
	}
	if a.File != "" {
		return "", fmt.Errorf("%w: to drill a file, use the job %s", ErrBadRequest, JobDrillFile)
	}
	rehearse := func(ctx context.Context, t *jobs.Task) (string, error) { return l.rehearse(ctx, t, a) }
	detail, err := l.inFolder(func(ctx context.Context, t *jobs.Task) (string, error) {
		if err := l.o.Backups.Check(); err != nil {
			return "", err
		}
		l.evict(ctx, t.AskedBy, "before a drill", func(ctx context.Context) ([]backup.Decision, error) {
			return l.backupFolder().FreeForDrill(ctx, a.Identity != "" || l.o.IdentityFile != "" || len(l.o.Identities) > 0 || l.o.Offsite != nil)
		})
		if l.o.Offsite != nil {
			return "", nil
		}
		return rehearse(ctx, t)
	})(ctx, t)
	if l.o.Offsite == nil {
		return detail, err
	}
	// As for an upload, a slow bucket must not hold the folder. Nor does this need it.
	return l.onFile(rehearse)(ctx, t)
}

func (l *Local) drillFile(ctx context.Context, t *jobs.Task) (string, error) {
	var a DrillArgs
	if err := args(t, &a); err != nil {
		return "", err
	}
	if a.File == "" {
		return "", fmt.Errorf("%w: file must be an absolute path", ErrBadRequest)
	}
	return l.rehearse(ctx, t, a)
}

// rehearse rehearses a restore and logs how it went.
func (l *Local) rehearse(ctx context.Context, t *jobs.Task, a DrillArgs) (string, error) {
	if a.File != "" && !filepath.IsAbs(a.File) && !offsite.IsURL(a.File) || a.Identity != "" && !filepath.IsAbs(a.Identity) {
		return "", fmt.Errorf("%w: file and identity must be absolute paths", ErrBadRequest)
	}
	if (l.o.Key == wire.PrivateKey{}) {
		return "", fmt.Errorf("%w: a drill requires the relay's key: put relay.key back or set MBX_RELAY_KEY", ErrRefused)
	}
	ids, err := l.jobIdentities(t, a.Identity)
	if err != nil {
		return "", err
	}
	o := drill.Options{Key: l.o.Key, Limits: l.o.Relay.Limits(), Identities: ids, Version: l.o.Version, Log: l.o.Backups.Log, Now: l.o.Now, Progress: t.Progress}
	var r drill.Receipt
	remote := offsite.IsURL(a.File) || a.File == "" && l.o.Offsite != nil
	if remote {
		r, err = l.drillOffsite(ctx, a.File, o)
	}
	if !remote || errors.Is(err, fs.ErrNotExist) && t.AskedBy == jobs.BySchedule { // the first upload is still to come
		r, err = l.drillLocal(ctx, a.File, o, t)
	}
	if err != nil {
		return "", err
	}
	t.Result = r
	if err := l.log(ctx, "drill", drillLine{r, t.AskedBy}); err != nil {
		return "", err
	}
	if !r.Passed {
		return "", fmt.Errorf("%w: the drill of %s failed: %s", ErrUnhealthy, filepath.Base(r.File), r.FirstFault())
	}
	if r.Source == drill.FromOffsiteHash {
		return filepath.Base(r.File) + ": " + r.Verdict(), nil
	}
	return fmt.Sprintf("%s: %d checks passed, restored in %.1f s", filepath.Base(r.File), len(r.Checks), r.RTO), nil
}

// drillLocal drills file, or what toDrill finds for "".
func (l *Local) drillLocal(ctx context.Context, file string, o drill.Options, t *jobs.Task) (drill.Receipt, error) {
	file, source, done, err := l.toDrill(ctx, file, o.Identities, t)
	if err != nil {
		return drill.Receipt{}, err
	}
	if source == drill.FromFresh || source == drill.FromNone {
		o.TakenAt = t.Started
	}
	o.File, o.Source, o.Scratch, o.Record = file, source, l.scratch(file), l.o.Backups.Record
	r, err := drill.Run(ctx, o)
	return r, errors.Join(err, done())
}

// jobIdentities is like identities, but uses the file's content if the caller sent it.
func (l *Local) jobIdentities(t *jobs.Task, file string) ([]age.Identity, error) {
	if len(t.Secret) > 0 {
		return backup.ParseIdentities(file, t.Secret)
	}
	return l.identities(file)
}

// identities reads what opens an encrypted backup, when it is needed: mail does not
// depend on it. "" is the file in the settings, if any.
func (l *Local) identities(file string) ([]age.Identity, error) {
	if file = cmp.Or(file, l.o.IdentityFile); file == "" {
		return l.o.Identities, nil
	}
	return backup.ReadIdentities(file)
}

// toDrill finds the file to drill. When nobody named one and the newest backup
// is encrypted to others, or the schedule asks and there is none, a fresh copy of
// the store takes its place: done removes it.
func (l *Local) toDrill(ctx context.Context, file string, ids []age.Identity, t *jobs.Task) (path, source string, done func() error, err error) {
	none := func() error { return nil }
	if file != "" {
		return file, drill.FromFile, none, nil
	}
	list, err := l.o.Backups.List(ctx)
	if err != nil {
		return "", "", nil, err
	}
	if e := newest(list); e != nil {
		if e.Receipt.Encrypted && len(ids) == 0 {
			path, done, err := l.freshCopy(ctx, t)
			return path, drill.FromFresh, done, err
		}
		return e.Path, drill.FromBackup, none, nil
	}
	if t.AskedBy == jobs.BySchedule || l.shared { // the first backup is pending, or another replica has it
		path, done, err := l.freshCopy(ctx, t)
		return path, drill.FromNone, done, err
	}
	return "", "", nil, fmt.Errorf("%w: there is no verified backup to drill in %s: take one first with agentmbx relay backup", ErrNotFound, l.o.Backups.Dir)
}
