package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"syscall"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// restorePlan adds the checks and the restart of the relay to a plan, and so implements
// service.RestorePlan. The relay that follows it keeps the settings and ports of the one that made
// it, so that a restore never applies a half-edited file.
type restorePlan struct {
	*restore.Plan
	relay    *liveRelay
	storeDir string

	actor string                       // who confirmed it
	done  func(restore.Receipt, error) // nil until then
}

var _ service.RestorePreparer = (*restorePlan)(nil)

// PlanRestore implements [service.Process].
func (lr *liveRelay) PlanRestore(ctx context.Context, id string, a admin.RestoreAction, progress func(string, int64, int64)) (service.RestorePlan, error) {
	if err := lr.checkRestart(); err != nil {
		return nil, newPlanError(err)
	}
	s := lr.restartSettings()
	if a.Identity != "" {
		s.AgeIdentity, s.AgeIdentityFile = a.Identity, ""
	}
	identities, identityErr := s.Identities("")
	o := restore.Options{
		Serving: lr.store.(*sqlite.Store), IsLatest: restore.MeansLatest(a.Name, a.File), CopyOf: a.CopyOf,
		Identities: identities, OtherIdentity: a.Identity != "", DryRun: a.DryRun, Force: a.Force, Epoch: id, Actor: a.Actor, Progress: progress,
	}
	storage.ConfigureRestore(&o, s, lr.key, lr.log)
	o.Reclaimer = cmp.Or(lr.admin.Reclaimer(a.Actor), o.Reclaimer) // it takes turns with the relay's backups
	plan, err := restore.NewPlan(o, lr.canServe)
	if err != nil {
		return nil, newPlanError(err)
	}
	if err := plan.Make(ctx, a.File); err != nil {
		if errors.Is(err, backup.ErrEncrypted) {
			err = cmp.Or(identityErr, err)
		}
		return nil, newPlanError(errors.Join(storage.ExplainRestore(err), plan.Discard()))
	}
	return &restorePlan{Plan: plan, relay: lr, storeDir: s.StoreDir}, nil
}

// planError is an error of a restore as the admin API reports it: in one line, and with the kind
// that gives the command's exit code.
type planError struct{ cause error }

func newPlanError(err error) error {
	if err == nil {
		return nil
	}
	return errkind.With(errkind.Of(err), planError{err})
}

func (e planError) Error() string { return display.OneLine(e.cause) }

// Is and As let the admin service see that a restore lacked space, and already has advice about that.
func (e planError) Is(target error) bool { return target == backup.ErrNoSpace && e.lacksSpace() }
func (e planError) As(target any) bool   { return e.lacksSpace() && errors.As(e.cause, target) }

func (e planError) lacksSpace() bool {
	return errors.Is(e.cause, backup.ErrNoSpace) || errors.Is(e.cause, syscall.ENOSPC)
}

func (lr *liveRelay) restartSettings() config.Settings { return lr.currentSettings().Current() }

// checkRestart reads the files that a start reads, because they may have changed since the last.
func (lr *liveRelay) checkRestart() error {
	s := lr.restartSettings()
	key, source, err := storage.ReadKey(s, storage.KeyReadOnly)
	if err == nil && key.Public() != lr.info.Key {
		err = fmt.Errorf("%s no longer has this relay's key", source)
	}
	if err := errors.Join(err, Check(s), checkPlatform(s, slog.New(slog.DiscardHandler))); err != nil {
		return errkind.Refused(fmt.Errorf("the relay could not start again: %w", err))
	}
	return nil
}

// canServe refuses a restored store whose authority this relay's settings cannot enforce.
func (lr *liveRelay) canServe(restored store.Reader) error {
	stored, err := relay.ReadAuthority(restored)
	if err == nil && lr.relay.AuthorityState().Configured.Name == "" {
		err = checkEnforces(lr.settings, stored)
	}
	if err != nil {
		return errkind.Refused(fmt.Errorf("the relay could not serve the restored store: %w", err))
	}
	return nil
}

func (p *restorePlan) Check(ctx context.Context) error {
	return newPlanError(errors.Join(p.Plan.Check(ctx), p.relay.checkRestart()))
}

func (p *restorePlan) Prepare(ctx context.Context, actor string) error {
	if err := p.Plan.Prepare(ctx, actor); err != nil {
		return newPlanError(storage.ExplainRestore(err))
	}
	return newPlanError(p.relay.checkRestart()) // the preparation may have taken minutes
}

func (p *restorePlan) Restart(actor string, done func(restore.Receipt, error)) {
	p.actor, p.done = actor, done
	p.relay.process.confirmed.Store(p)
	p.relay.stop()
}

func (p *restorePlan) Discard() {
	if err := p.Plan.Discard(); err != nil {
		p.relay.log.Warn("cannot remove the temporary files of a restore; the next start tries again", "err", err)
	}
}

// inheritance is what a relay that restarts for a restore keeps, apart from its settings. The
// reader cannot supply it, because it reflects the last reload, even one that failed.
type inheritance struct {
	authority relay.StoredAuthority // as configured
	described []workflow.Setting
}

// inherit makes s continue the relay lr, which has stopped.
func (s *starter) inherit(lr *liveRelay) {
	lr.reloading.Lock()
	defer lr.reloading.Unlock()
	s.inherited = &inheritance{lr.relay.AuthorityState().Configured, lr.describeSettings()}
	s.hooks.token.Store(lr.hooks.token.Load())
	// The settings may leave the ports to the system.
	s.settings.Port = lr.listening.(*net.TCPAddr).Port
	if l := lr.adminServer.listener; l != nil {
		s.adminServer.keepPort(l.Addr())
	}
}

// restoreAsPlanned carries out the plan that the relay has restarted for, if any, at most once.
// A failure leaves the old store to be served. It fails the start only if the disk reported an
// error after the store was replaced.
func (s *starter) restoreAsPlanned(ctx context.Context) error {
	p := s.process.confirmed.Swap(nil)
	if p == nil {
		return nil
	}
	defer p.Discard()
	s.reportProgress("a backup is being restored")
	receipt, err := storage.FinishRestore(ctx, p.storeDir, p.Plan, p.relay.log)
	if err != nil && !errors.Is(err, restore.ErrRestored) {
		s.log.Error("the requested restore failed; keeping the old store", "actor", p.actor, "err", display.OneLine(err))
		p.done(receipt, newPlanError(err))
		return ctx.Err()
	}
	if err != nil {
		receipt.Warnings = append(receipt.Warnings, display.OneLine(err))
	}
	for _, warning := range receipt.Warnings {
		s.log.Warn(warning)
	}
	p.done(receipt, nil)
	return err
}
