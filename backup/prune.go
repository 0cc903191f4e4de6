package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Decision says whether retention removes a backup, and why.
type Decision struct {
	Path   string `json:"path"`
	N      int64  `json:"n"`
	Remove bool   `json:"remove"`
	Why    string `json:"why"`
	// Day is the date whose last backup this is, if Retention.KeepDaily covers it.
	Day string `json:"day,omitempty"`

	entry Entry
}

// Plan returns what [Folder.Prune] would do. It returns [ErrRefused] if no verified
// backup would remain.
func (f *Folder) Plan(ctx context.Context) ([]Decision, error) { return f.planWithCheck(ctx, 0, false) }

// planWithCheck implements Plan. Before it removes anything, it hashes the newest backup,
// unless that has the number good. If record is set, it records any damage that it finds.
func (f *Folder) planWithCheck(ctx context.Context, good int64, record bool) ([]Decision, error) {
	list, err := f.List(ctx)
	if err != nil {
		return nil, err
	}
	plan, err := f.planRetention(list)
	removes := slices.ContainsFunc(plan, func(d Decision) bool { return d.Remove })
	if err != nil || !removes {
		return plan, err
	}
	if countedBackups(list)[0].Receipt.N != good {
		if list, err = f.checkNewest(ctx, list, record); err != nil {
			return nil, err
		}
	}
	err = f.checkDays(ctx, list, record, func() []string {
		plan, _ := f.planRetention(list) // the call below returns the error
		return RemovedPaths(plan)
	})
	if err != nil {
		return nil, err
	}
	return f.planRetention(list)
}

// checkNewest hashes the verified backups of list, newest first, until one matches its
// manifest. It returns a copy of list in which the ones that did not match are no longer
// verified. A manifest does not show later damage, so this must precede the removal of
// older backups. It continues past a backup for new hosts, which replaces no other.
func (f *Folder) checkNewest(ctx context.Context, list []Entry, record bool) ([]Entry, error) {
	list = slices.Clone(list)
	for i := range list {
		if !list[i].isCounted() {
			continue
		}
		if err := f.checkHash(ctx, &list[i], record); err != nil {
			return nil, err
		}
		if list[i].Verified && !list[i].Receipt.NewHosts {
			break
		}
	}
	return list, nil
}

// checkDays hashes a day's backup if the one before it, which could still replace it, is about to be
// removed. It updates the entries of list that do not match. removals returns the paths to be removed from list.
func (f *Folder) checkDays(ctx context.Context, list []Entry, record bool, removals func() []string) error {
	rule, removed := f.newRule(), removals()
	for i := range list {
		e := &list[i]
		if !e.isCounted() {
			continue
		}
		if day := rule.KeptDay(e.Receipt); day != "" {
			older := list[i+1:]
			next := slices.IndexFunc(older, func(o Entry) bool { return o.isCounted() && o.Receipt.countsForDay() })
			if next >= 0 && rule.dayOf(older[next].Receipt) == day && slices.Contains(removed, older[next].Path) {
				if err := f.checkHash(ctx, e, record); err != nil {
					return err
				}
			}
		}
		if e.Verified {
			rule.Count(e.Receipt)
		} else {
			removed = removals()
		}
	}
	return nil
}

// checkHash clears e.Verified unless the file matches its manifest. It fails only if ctx ends.
func (f *Folder) checkHash(ctx context.Context, e *Entry, record bool) error {
	sum, err := fileio.HashFile(ctx, e.Path, io.Discard, func(int64, int64) {})
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		e.Verified, e.Problem = false, "it could not be checked: "+err.Error()
		f.logger().Error("a backup could not be checked; it is kept, but does not count", "file", e.Path, "err", err)
	case sum.Hex() != e.Receipt.SHA256:
		e.Verified, e.Problem = false, "the file changed after it was verified: its SHA-256 differs from its manifest"
		e.FailedAt = f.now().UTC()
		if record {
			if err := f.RecordFailure(e.Path, Failure{e.Receipt.SHA256, e.FailedAt, CheckSHA256 + ": " + e.Problem}); err != nil {
				f.logger().Warn("cannot mark a damaged backup; it may still be listed as verified", "err", err)
			}
		}
		f.logger().Error("a backup is damaged; take a new one with agentmbx relay backup", "file", e.Path, "problem", e.Problem)
	}
	return nil
}

func (f *Folder) planRetention(list []Entry) (plan []Decision, err error) {
	if f.Keep < 1 {
		return nil, fmt.Errorf("%w: cannot keep %s: MBX_BACKUP_KEEP must be at least 1", ErrRefused, display.Plural(f.Keep, "backup"))
	}
	rule := f.newRule()
	rank, ours := 0, 0
	for _, e := range list {
		d := Decision{Path: e.Path, N: e.Receipt.N, entry: e}
		expired, why := rule.Decide(e.Receipt)
		switch {
		case !e.Ours:
			d.Why = e.Problem + ": never pruned"
		case e.Receipt.N == 0:
			d.Why = "written to a file that you named: never pruned"
		case e.isFailed() && expired:
			d.Remove, d.Why = true, "failed, and "+why
		case !e.Verified && e.Receipt.Verified:
			d.Why = e.Problem + ": kept; check it with agentmbx relay verify FILE"
			ours++
		case !e.Verified:
			d.Why = "not verified: kept; check it with agentmbx relay verify FILE"
			ours++
		default:
			rank++
			ours++
			d.Day = rule.KeptDay(e.Receipt)
			rule.Count(e.Receipt)
			d.Remove, d.Why = expired, why
			if rank == 1 {
				d.Why = "newest verified"
			}
		}
		if f.NewHosts && !e.Receipt.NewHosts {
			d.Remove = false
		}
		plan = append(plan, d)
	}
	if ours > 0 && rank == 0 {
		return plan, fmt.Errorf("%w: %s has no verified backup, so nothing was pruned: take one with agentmbx relay backup", ErrRefused, f.Dir)
	}
	if rank > 0 && !f.NewHosts && !f.ScratchClaimed() { // scratch files would count as used space
		f.planEvictions(plan)
	}
	return plan, nil
}

// planEvictions also removes those kept backups whose space is needed to drill or restore
// the newest. The plan keeps at least one good backup.
func (f *Folder) planEvictions(plan []Decision) {
	var kept []Entry
	var freed int64
	for _, d := range plan {
		if d.Remove {
			freed += d.entry.size
		} else {
			kept = append(kept, d.entry)
		}
	}
	newest := countedBackups(kept)[0]
	sizes := newest.Receipt.Sizes()
	d, err := f.drillDeficit(sizes.Plain, sizes.Sort)
	if err != nil {
		return
	}
	if f.DrillsCopy && newest.Receipt.Encrypted {
		withCopy, err := f.drillDeficit(2*sizes.Plain, sizes.Sort)
		if err == nil && len(f.pickForEviction(kept, spaceDeficit{withCopy.need - freed, withCopy.goal - freed})) > 0 {
			d = withCopy
		}
	}
	for _, e := range f.pickForEviction(kept, spaceDeficit{d.need - freed, d.goal - freed}) {
		i := slices.IndexFunc(plan, func(d Decision) bool { return d.Path == e.Path })
		plan[i].Remove, plan[i].Why = true, reasonDrillSpace
	}
}

// Prune removes the backups that [Folder.Plan] selects and returns the decisions it
// applied.
func (f *Folder) Prune(ctx context.Context) (done []Decision, err error) { return f.applyPlan(ctx, 0) }

// PruneAfter is like [Folder.Prune], but does not hash the backup r again, which
// [Folder.Create] has just verified.
func (f *Folder) PruneAfter(ctx context.Context, r Manifest) (done []Decision, err error) {
	return f.applyPlan(ctx, r.N)
}

func (f *Folder) applyPlan(ctx context.Context, good int64) (done []Decision, err error) {
	plan, err := f.planWithCheck(ctx, good, true)
	if err != nil || len(plan) == 0 {
		return plan, err
	}
	if err := f.prepareDir(); err != nil {
		return nil, err
	}
	for i, d := range plan {
		if !d.Remove {
			continue
		}
		if err := ctx.Err(); err != nil {
			return plan[:i], err
		}
		if err := f.removeBackup(d.entry); err != nil {
			return plan[:i], fmt.Errorf("prune %s: %w", d.Path, err)
		}
		f.logger().Info("backup removed", "file", d.Path, "why", d.Why)
	}
	return plan, nil
}

// removeBackup deletes a backup in the reverse order of its creation. The manifest is
// renamed to its partial name first and removed last. After a crash, the sweep restores the
// manifest's name if the backup still exists, and otherwise removes the manifest.
func (f *Folder) removeBackup(e Entry) error {
	if e.Receipt.N == 0 || !e.Ours {
		return fmt.Errorf("%w: it is not one of this relay's numbered backups", ErrRefused)
	}
	// Check that the file is still the one that was listed.
	if st, err := os.Lstat(e.Path); err != nil {
		return err
	} else if !st.Mode().IsRegular() || st.Size() != e.size || filepath.Dir(e.Path) != f.Dir {
		return fmt.Errorf("%w: the file changed after it was listed", ErrRefused)
	}
	manifestPath := e.Path + manifestSuffix
	aside := manifestPath + f.partialSuffix()
	f.reachStep("set receipt aside")
	if err := os.Rename(manifestPath, aside); err != nil {
		return err
	}
	f.reachStep("sync receipt aside")
	if err := safefile.Sync(f.Dir); err != nil {
		return err
	}
	f.reachStep("remove file")
	if err := os.Remove(e.Path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return errors.Join(err, os.Rename(aside, manifestPath))
	}
	f.reachStep("sync removal")
	if err := safefile.Sync(f.Dir); err != nil {
		return err
	}
	f.reachStep("remove receipt")
	return errors.Join(os.Remove(aside), f.clearFailure(e.Path))
}
