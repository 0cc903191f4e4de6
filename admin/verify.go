package admin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
)

// VerifyArgs are the arguments of [JobVerify]. File is the name of a backup in the
// backup folder, an absolute path or an s3:// URL. Identity is the path of an age
// identity file.
type VerifyArgs struct {
	File     string `json:"file"`
	Identity string `json:"identity"`
}

// verify checks a backup in full. One that is not good is a failure, with the report.
func (l *Local) verify(ctx context.Context, t *jobs.Task) (string, error) {
	var a VerifyArgs
	if err := args(t, &a); err != nil {
		return "", err
	}
	path := a.File
	if !filepath.IsAbs(path) && !offsite.IsURL(path) {
		if filepath.Base(path) != path || path == "." || path == ".." {
			return "", fmt.Errorf("%w: file must be the name of a backup in %s, or an absolute path", ErrBadRequest, l.o.Backups.Dir)
		}
		path = filepath.Join(l.o.Backups.Dir, path)
	}
	if a.Identity != "" && !filepath.IsAbs(a.Identity) {
		return "", fmt.Errorf("%w: identity must be an absolute path", ErrBadRequest)
	}
	ids, err := l.jobIdentities(t, a.Identity)
	if err != nil {
		return "", err
	}
	verify := l.verifyFile
	if offsite.IsURL(path) {
		verify = l.verifyOffsite
	}
	access, _ := l.access(ctx) // without it, only the current key is accepted
	report, err := verify(ctx, path, backup.Want{Key: l.o.Backups.Key, FormerKeys: access.FormerKeys, Identities: ids, Progress: t.Progress, Now: l.o.Now})
	if len(report.Checks) > 0 && !errors.Is(err, backup.ErrUnchecked) {
		t.Result = report
	}
	if err == nil || errors.Is(err, backup.ErrEncrypted) && report.Fault() != "" { // bad, whatever it holds
		err = report.Err()
	}
	if err != nil {
		return "", err
	}
	detail := fmt.Sprintf("%s: %s: %d checks passed", filepath.Base(path), report.Verdict(), len(report.Checks))
	if report.MarkCleared {
		detail += "; its failure mark was cleared"
	}
	return detail, nil
}

func (l *Local) verifyFile(ctx context.Context, path string, w backup.Want) (backup.Report, error) {
	w.Scratch = l.scratch(path)
	report, err := backup.Verify(ctx, path, w)
	if err := l.o.Backups.RecordVerification(&report, err); err != nil {
		l.o.Backups.Log.Warn("cannot record the result of the verification; the list of backups will not show it", "err", err)
	}
	return report, err
}

// scratch returns the folder in which to decrypt or drill the backup at path.
func (l *Local) scratch(path string) string {
	var size int64
	if st, err := os.Stat(path); err == nil {
		size = st.Size()
	}
	return l.o.Backups.Scratch(size)
}
