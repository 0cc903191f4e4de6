package backupjobs

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Verify checks a backup in full. A bad backup fails the job, with the report as its result.
func (m *Manager) Verify(ctx context.Context, t *jobs.Task, a admin.VerifyArgs) (Outcome, error) {
	return m.folderWorker.runOnFile(ctx, m.asCheck(func(ctx context.Context) (Outcome, error) { return m.verifyBackup(ctx, t, a) }))
}

func (m *Manager) verifyBackup(ctx context.Context, t *jobs.Task, a admin.VerifyArgs) (o Outcome, err error) {
	path := a.File
	if !filepath.IsAbs(path) && !offsite.IsURL(path) {
		if filepath.Base(path) != path || path == "." || path == ".." {
			return o, fmt.Errorf("%w: file must be the name of a backup in %s, or an absolute path", errkind.ErrBadRequest, m.Folder.Dir)
		}
		path = filepath.Join(m.Folder.Dir, path)
	}
	if a.Identity != "" && !filepath.IsAbs(a.Identity) {
		return o, fmt.Errorf("%w: identity must be an absolute path", errkind.ErrBadRequest)
	}
	ids, err := m.readIdentities(t, a.Identity)
	if err != nil {
		return o, err
	}
	verify := m.verifyFile
	if offsite.IsURL(path) {
		verify = m.verifyOffsite
	}
	report, err := verify(ctx, path, backup.VerifyOptions{Key: m.Folder.Key, FormerKeys: m.FormerKeys(ctx), Identities: ids, Progress: t.Progress, Now: m.Now})
	if len(report.Checks) > 0 && !errors.Is(err, backup.ErrUnchecked) {
		o.result = report
	}
	badWithoutDecrypting := errors.Is(err, backup.ErrEncrypted) && report.Fault() != ""
	if err == nil || badWithoutDecrypting {
		err = report.Err()
	}
	if err != nil {
		return o, err
	}
	o.detail = fmt.Sprintf("%s: %s: %s passed", filepath.Base(path), report.Verdict(), display.Plural(len(report.Checks), "check"))
	if report.MarkCleared {
		o.detail += "; its failure mark was cleared"
	}
	return o, nil
}

func (m *Manager) verifyFile(ctx context.Context, path string, opts backup.VerifyOptions) (backup.Report, error) {
	defer m.Use(path)()
	opts.Scratch = m.Folder.ScratchFor(path, opts.Identities)
	advisor := m.advisor()
	advisor.FreeForFile(ctx, opts.Scratch, path, opts.Identities)
	report, err := backup.Verify(ctx, path, opts)
	if err := m.Folder.RecordVerification(&report, err); err != nil {
		m.Log.Warn("cannot record the result of the verification; the list of backups will not show it", "err", err)
	}
	return report, advisor.Explain(err)
}
