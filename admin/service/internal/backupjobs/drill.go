package backupjobs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Drill rehearses a restore of the newest verified backup, from the bucket if there is one.
func (m *Manager) Drill(ctx context.Context, t *jobs.Task, a admin.DrillArgs) (Outcome, error) {
	if a.File != "" || a.Upload != "" {
		return Outcome{}, fmt.Errorf("%w: to drill a file, use the job %s", errkind.ErrBadRequest, admin.JobDrillFile)
	}
	defer m.HoldSpace(ctx)(false)
	// Until its upload has ended, the drill would need the previous backup's local copy beside the newest.
	m.awaitBackup(ctx, m.isBackupRunning)
	check := m.asCheck(func(ctx context.Context) (Outcome, error) { return m.runDrill(ctx, t, a, "") })
	if m.bucketWorker != nil {
		// Wait for a backup that is being written, which needs the same space. A drill from the
		// bucket works even if the folder does not, and a slow bucket must not hold the folder.
		_, _ = m.folderWorker.runExclusive(ctx, func(context.Context) (Outcome, error) { return Outcome{}, nil })
		return m.folderWorker.runOnFile(ctx, check)
	}
	return m.folderWorker.runExclusive(ctx, func(ctx context.Context) (Outcome, error) {
		if err := m.Folder.Check(); err != nil {
			return Outcome{}, err
		}
		return check(ctx)
	})
}

// DrillFile rehearses a restore of a file that the operator has chosen.
func (m *Manager) DrillFile(ctx context.Context, t *jobs.Task, a admin.DrillArgs) (Outcome, error) {
	return m.DrillUpload(ctx, t, a, "")
}

// DrillUpload is like [Manager.DrillFile], but shows label in place of a.File, which is temporary.
func (m *Manager) DrillUpload(ctx context.Context, t *jobs.Task, a admin.DrillArgs, label string) (Outcome, error) {
	if a.File == "" {
		return Outcome{}, fmt.Errorf("%w: file must be an absolute path", errkind.ErrBadRequest)
	}
	defer m.HoldSpace(ctx)(false)
	return m.folderWorker.runOnFile(ctx, m.asCheck(func(ctx context.Context) (Outcome, error) { return m.runDrill(ctx, t, a, label) }))
}

// checkDrill makes the checks that a drill starts with, and returns the identities that it uses.
func (m *Manager) checkDrill(t *jobs.Task, a admin.DrillArgs) ([]age.Identity, error) {
	relativeFile := a.File != "" && !filepath.IsAbs(a.File) && !offsite.IsURL(a.File)
	relativeIdentity := a.Identity != "" && !filepath.IsAbs(a.Identity)
	if relativeFile || relativeIdentity {
		return nil, fmt.Errorf("%w: file and identity must be absolute paths", errkind.ErrBadRequest)
	}
	if (m.Key == wire.PrivateKey{}) {
		return nil, fmt.Errorf("%w: a drill requires the relay's key: put relay.key back or set MBX_RELAY_KEY", errkind.ErrRefused)
	}
	return m.readIdentities(t, a.Identity)
}

// runDrill rehearses a restore and logs the result. label is "" except for an upload.
func (m *Manager) runDrill(ctx context.Context, t *jobs.Task, a admin.DrillArgs, label string) (o Outcome, err error) {
	ids, err := m.checkDrill(t, a)
	if err != nil {
		return o, err
	}
	opts := drill.Options{Name: label, Key: m.Key, FormerKeys: m.FormerKeys(ctx), Limits: m.Relay.Limits(), Identities: ids, Version: m.Version, Log: m.Log, Now: m.Now, Progress: t.Progress}
	space := m.Reclaimer(t.AskedBy)
	defer func() { o.removed, err = space.Dropped(), space.Explain(err) }()
	var r drill.Receipt
	newestInBucket := a.File == "" && m.bucketWorker != nil
	remote := newestInBucket || offsite.IsURL(a.File)
	if remote {
		r, err = m.drillOffsite(ctx, a.File, opts, space)
	}
	if newestInBucket && errors.Is(err, fs.ErrNotExist) && t.AskedBy != jobs.BySchedule {
		return o, fmt.Errorf("%w: %w", errkind.ErrNotFound, err)
	}
	awaitsFirstUpload := errors.Is(err, fs.ErrNotExist) && t.AskedBy == jobs.BySchedule
	if !remote || awaitsFirstUpload {
		r, err = m.drillLocal(ctx, t, a.File, opts, space)
	}
	if err != nil {
		return o, err
	}
	r.Removed = space.Dropped()
	if label != "" {
		relabel(&r, a.File, label)
	}
	o.result = r
	if err := m.appendLog(ctx, "drill", drillLogEntry{r, t.AskedBy}); err != nil {
		return o, err
	}
	if !r.Passed {
		err := fmt.Errorf("%w: the drill of %s failed: %s", errkind.ErrUnhealthy, filepath.Base(r.File), r.FirstFault())
		givenIdentity := a.Identity != "" || len(t.Secret) > 0
		if givenIdentity && len(m.Folder.Recipients) > 0 && !backup.Decrypts(ids, m.Folder.Recipients) {
			err = fmt.Errorf("%w; %w for this relay's backups", err, ErrGivenIdentity)
		}
		return o, err
	}
	o.detail = fmt.Sprintf("%s: %s passed, restored in %.1f s", filepath.Base(r.File), display.Plural(len(r.Checks), "check"), r.RTO)
	if r.Source == drill.FromOffsiteHash {
		o.detail = filepath.Base(r.File) + ": " + r.Verdict()
	}
	return o, nil
}

// drillLocal drills file, or the choice of chooseDrillFile if file is "".
func (m *Manager) drillLocal(ctx context.Context, t *jobs.Task, file string, o drill.Options, space *backup.Reclaimer) (r drill.Receipt, err error) {
	o.File, o.Source = file, drill.FromFile
	if file == "" {
		if o.File, o.Source, err = m.chooseDrillFile(ctx, t, len(o.Identities) > 0); err != nil {
			return r, err
		}
	}
	removeCopy := func() error { return nil }
	if o.File == "" {
		m.quarantineDamaged(ctx)
		if o.File, removeCopy, err = m.Folder.CopyForDrill(ctx, m.Source, t.Progress); err != nil {
			return r, err
		}
		o.TakenAt = t.Started
	}
	defer m.Use(o.File)()
	o.Scratch, o.Record = m.Folder.ScratchFor(o.File, o.Identities), m.Folder.Record
	space.FreeForFile(ctx, o.Scratch, o.File, o.Identities)
	r, err = drill.Run(ctx, o)
	return r, errors.Join(err, removeCopy())
}

// chooseDrillFile returns the newest verified backup. An empty path means that a fresh copy
// of the store must be drilled instead, because that backup cannot be decrypted or is missing.
func (m *Manager) chooseDrillFile(ctx context.Context, t *jobs.Task, canDecrypt bool) (path, source string, err error) {
	list, err := m.Folder.List(ctx)
	if err != nil {
		return "", "", err
	}
	switch e := NewestVerified(list); {
	case e != nil && e.Receipt.Encrypted && !canDecrypt:
		return "", drill.FromFresh, nil
	case e != nil:
		return e.Path, drill.FromBackup, nil
	case t.AskedBy == jobs.BySchedule || m.Leader != nil: // the first backup is pending, or another replica has it
		return "", drill.FromNone, nil
	}
	return "", "", fmt.Errorf("%w: there is no verified backup to drill in %s: take one first with agentmbx relay backup", errkind.ErrNotFound, m.Folder.Dir)
}

// ErrGivenIdentity means that the identity which a request sent or named is unreadable or wrong.
var ErrGivenIdentity = errors.New("cannot use the given identity")

// readIdentities returns the identities that decrypt a backup: those sent with the request,
// those in file, or the configured ones. They are read only now, so mail never depends on them.
func (e *env) readIdentities(t *jobs.Task, file string) (ids []age.Identity, err error) {
	switch {
	case len(t.Secret) > 0:
		ids, err = backup.ParseIdentities(file, t.Secret)
	case file != "":
		ids, err = backup.ReadIdentities(file)
	case e.IdentityFile != "":
		return backup.ReadIdentities(e.IdentityFile)
	default:
		return e.Identities, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrGivenIdentity, err)
	}
	return ids, nil
}

// relabel replaces the temporary path of an upload in its receipt.
func relabel(r *drill.Receipt, path, label string) {
	r.File = label
	for i, c := range r.Checks {
		r.Checks[i].Text = strings.ReplaceAll(c.Text, path, label)
	}
}
