package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// This file chooses what to restore instead of a damaged backup. Another copy of the same backup
// loses nothing. An older backup does, so it makes the recovery degraded, and never replaces a
// backup that the operator named.

// restoreLatest restores source, which Latest resolved to. It goes on to an older
// backup only if every copy is damaged.
func (r *restorer) restoreLatest(ctx context.Context, source string) (none Receipt, _ error) {
	list, err := r.listWith(ctx, source)
	if err != nil {
		return none, explainUnlisted(err)
	}
	latest, ok := findEntry(list, source)
	if !ok { // the list has changed, and the restore reports how
		return r.restoreNamed(ctx, source)
	}
	for {
		for _, e := range skippedBackups(list, latest) {
			r.warnOfSkipped(e.Path, errors.New(e.Problem))
		}
		copies := OtherCopies(list, latest)
		receipt, err := r.restoreCopy(ctx, latest.Path)
		if isFaultOfCopy(err) {
			receipt, err = r.restoreOtherCopy(ctx, copies, err)
		}
		if !backup.Damaged(err) {
			return receipt, err
		}
		if len(r.lineage) > 0 && r.BackupURL == "" {
			return none, fmt.Errorf("%w; the relay's bucket may have a good copy: set MBX_BACKUP_URL and its credentials", err)
		}
		if !r.Reclaimer.DryRun {
			list = slices.DeleteFunc(list, func(e backup.Entry) bool { return slices.Contains(r.Reclaimer.Dropped(), e.Path) })
		}
		// Do not rely on the marks, which a failing volume may not have stored.
		for i, e := range list {
			if e.Receipt.SHA256 == latest.Receipt.SHA256 {
				list[i].Verified, list[i].Problem = false, display.OneLine(err)
			}
		}
		var findErr error
		if latest, findErr = Find(list, Latest); errors.Is(findErr, errkind.ErrNotFound) {
			return none, fmt.Errorf("%w; no verified backup is left", err)
		} else if findErr != nil {
			return none, fmt.Errorf("%w; %v", err, findErr)
		}
	}
}

// restoreNamed restores source or, if that is a listed backup and fails, its other copy.
func (r *restorer) restoreNamed(ctx context.Context, source string) (Receipt, error) {
	receipt, err := r.restoreCopy(ctx, source)
	if !isFaultOfCopy(err) {
		return receipt, err
	}
	listed := r.listedPath(source)
	if listed == "" {
		return receipt, err
	}
	listCtx, cancel := context.WithTimeout(ctx, r.firstRecordsTimeout())
	defer cancel()
	list, listErr := r.listWith(listCtx, listed)
	if listErr != nil {
		return receipt, errors.Join(fmt.Errorf("%w; cannot look for another copy: %v", err, listErr), ctx.Err())
	}
	e, ok := findEntry(list, listed)
	if !ok {
		return receipt, err
	}
	copies := OtherCopies(list, e)
	if r.CopyOf != "" { // the listed file itself has not been checked yet
		copies = slices.Insert(copies, 0, e)
	}
	return r.restoreOtherCopy(ctx, copies, err)
}

// restoreOtherCopy tries the other copies of a backup whose first copy failed with err. The result
// is backup.Damaged only if all of them are.
func (r *restorer) restoreOtherCopy(ctx context.Context, copies []backup.Entry, err error) (Receipt, error) {
	failed := r.attempted
	for _, e := range copies {
		exists := offsite.IsURL(e.Path) || IsFile(e.Path)
		if !e.Ours || !exists {
			continue
		}
		problem := failed + " is damaged"
		if !backup.Damaged(err) {
			problem = failed + " cannot be read"
		}
		r.Log.Warn("trying another copy of the backup", "copy", e.Path, "err", err)
		warned := len(r.warnings)
		r.warnings.addAdvice(problem + "; using the same backup's other copy, " + e.Path)
		receipt, copyErr := r.restoreCopy(ctx, e.Path)
		if copyErr == nil {
			return receipt, nil
		}
		if !isFaultOfCopy(copyErr) {
			return receipt, fmt.Errorf("%s, so its other copy was tried: %w", problem, copyErr)
		}
		r.warnings = slices.Delete(r.warnings, warned, warned+1)
		err = fmt.Errorf("%w; its other copy failed too: %w", err, copyErr)
	}
	return Receipt{}, err
}

// isFaultOfCopy reports whether another copy of the same backup might not fail with err.
func isFaultOfCopy(err error) bool {
	if errors.Is(err, backup.ErrUnchecked) {
		return errors.Is(err, syscall.EIO) || errors.Is(err, fs.ErrPermission)
	}
	return backup.Damaged(err)
}

// skipIfDamaged reports whether err says that a backup is damaged, and if so warns about it.
func (r *restorer) skipIfDamaged(path string, err error) bool {
	if !backup.Damaged(err) {
		return false
	}
	r.warnOfSkipped(path, err)
	return true
}

func describeSkipped(path string) string {
	return fmt.Sprintf("the newer backup %s is damaged and was skipped", filepath.Base(path))
}

// warnOfSkipped warns once that the restore uses an older backup than the one at path.
func (r *restorer) warnOfSkipped(path string, why error) {
	skipped := warning{text: describeSkipped(path), degrades: true}
	if !slices.Contains(r.warnings, skipped) {
		r.Log.Error("skipping a damaged backup", "backup", path, "err", why)
		r.warnings = append(r.warnings, skipped)
	}
}

// listedPath returns the path or URL that a list would have for source, which has just been
// tried. It returns "" for a file outside the backup folder, and for a folder in a bucket.
func (r *restorer) listedPath(source string) string {
	if offsite.IsURL(source) {
		if filepath.Base(source) != r.object.Name {
			return ""
		}
		return r.object.Path
	}
	listed := filepath.Join(r.BackupDir, filepath.Base(source))
	same, err := safefile.Within(folderTimeout, func() (bool, error) {
		if r.CopyOf != "" { // a relay in a container has another path for the same folder
			a, errSource := backup.ReadManifest(source)
			b, errListed := backup.ReadManifest(listed)
			return a.SHA256 == b.SHA256, cmp.Or(errSource, errListed)
		}
		a, errSource := os.Lstat(source)
		b, errListed := os.Lstat(listed)
		return os.SameFile(a, b), cmp.Or(errSource, errListed)
	})
	if err != nil || !same {
		return ""
	}
	return listed
}

// listWith lists the backups that have the relay key of source. The restore's own key may be
// unknown, or a newer one.
func (r *restorer) listWith(ctx context.Context, source string) ([]backup.Entry, error) {
	var m backup.Manifest
	if offsite.IsURL(source) {
		folder, name, err := r.ResolveURL(ctx, source, r.Key)
		if err != nil {
			return nil, err
		}
		b, err := folder.Find(ctx, name)
		if err != nil {
			return nil, err
		}
		m = b.Receipt
	} else {
		m, _ = backup.ReadManifest(source) // the list reports a damaged manifest
	}
	key, err := wire.ParsePublicKey(m.RelayKey)
	if err != nil {
		key = r.Key
	}
	return r.listOwn(ctx, key, r.lineage)
}

func findEntry(list []backup.Entry, path string) (backup.Entry, bool) {
	if i := slices.IndexFunc(list, func(e backup.Entry) bool { return e.Path == path }); i >= 0 {
		return list[i], true
	}
	return backup.Entry{}, false
}
