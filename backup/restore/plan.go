package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// A Plan is a restore that is previewed and prepared beside the serving relay, and finished once
// that has closed its store. Call Make, Check, Prepare and Finish in that order, and always Discard.
type Plan struct {
	restorer *restorer
	canServe func(store.Reader) error
	preview  Receipt
	prepared *preparedJob // nil until Prepare
}

// NewPlan creates the folder for a plan beside o.Serving. With o.DryRun, the plan drops no local
// copy of a backup, and must not be prepared. canServe returns why the relay would refuse the restored store.
func NewPlan(o Options, canServe func(restored store.Reader) error) (_ *Plan, err error) {
	o.DryRun, o.IsPlan, o.AtStart = true, !o.DryRun, true
	r := newRestorer(o)
	p := &Plan{restorer: r, canServe: canServe}
	r.accept = p.accept
	// It is named like a drill's, so the start after a crash removes it.
	if r.planFolder, err = safefile.MkdirTemp(o.StoreDir, backup.DrillPrefix(o.Key)+"restore-"); err != nil {
		return nil, err
	}
	return p, nil
}

// Make fetches the backup at source, and previews its restore. Its errors are those of [Run].
func (p *Plan) Make(ctx context.Context, source string) (err error) {
	p.preview, err = p.restorer.restoreSource(ctx, source)
	return err
}

// Preview returns what the restore would do.
func (p *Plan) Preview() Receipt { return p.preview }

// Discard removes the plan's files.
func (p *Plan) Discard() (err error) {
	if p.prepared != nil {
		err = p.prepared.discard()
	}
	return errors.Join(err, os.RemoveAll(p.restorer.planFolder))
}

// Check returns why the relay, which still serves, should not restart for the plan.
func (p *Plan) Check(ctx context.Context) error {
	if _, err := safefile.Within(folderTimeout, func() (os.FileInfo, error) { return os.Lstat(p.restorer.chosen.path) }); err != nil {
		err = fmt.Errorf("the backup can no longer be read, and may have been pruned: %w", err)
		if errors.Is(err, fs.ErrNotExist) {
			return errkind.NotFound(err)
		}
		return err
	}
	in, err := store.View(ctx, p.restorer.Serving, store.Reader.Info)
	if err != nil && !sqlite.Damaged(err) {
		return err
	}
	return p.checkEpoch(in.Epoch)
}

// checkEpoch refuses to replace another store than the plan's. A damaged one may have no epoch.
func (p *Plan) checkEpoch(epoch string) error {
	if epoch == "" || p.preview.From == "" || epoch == p.preview.From {
		return nil
	}
	return errkind.Refused(errors.New("the store's epoch has changed since the plan was made: repeat the restore"))
}

// accept refuses a merged store that the relay could not serve, or that replaces the wrong one.
func (p *Plan) accept(r Receipt, restored store.Reader) error {
	return cmp.Or(p.checkEpoch(r.From), p.canServe(restored))
}

// Prepare does all the work that can precede the stop, once actor has confirmed the plan. It finds
// any change of the backup, and any damage of the store, since the plan was made.
func (p *Plan) Prepare(ctx context.Context, actor string) (err error) {
	r := p.restorer
	r.DryRun, r.Actor = false, actor
	if p.prepared, err = r.prepareJob(ctx, r); err != nil {
		return err
	}
	if p.prepared.job.report.SHA256 != p.preview.SHA256 {
		return errkind.Refused(fmt.Errorf("%s has changed since the plan was made", r.chosen.source))
	}
	return nil
}

// Finish follows Prepare once the store is closed, and merges every change up to then. The caller
// holds lock, and must not call [Sweep] first, which would discard the prepared copy. After an
// error the store is unchanged, unless the error matches [ErrRestored].
func (p *Plan) Finish(ctx context.Context, lock *sqlite.Lock) (Receipt, error) {
	r := p.restorer
	r.Target, r.recordsTimeout = Target{Lock: lock}, recordsRereadTimeout
	r.warnings = slices.Clone(r.planWarnings)
	r.readLineage(ctx)
	if len(r.folders) > 0 && !r.foreign {
		r.folders[0].ReadAs(r.lineage)
	}
	return r.withLateWarnings(p.prepared.finish(ctx, lock))
}
