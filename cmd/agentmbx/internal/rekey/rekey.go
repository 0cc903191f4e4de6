// Package rekey replaces the relay key, the backup key or both, for a relay that runs under systemd
// or on Railway.
//
// A [Replacement] has these steps:
//
//  1. Save the new keys and a journal in the folder new-keys.
//  2. Set the relay's variables. With MBX_RELAY_REKEY_FROM, any later start binds the store to the
//     new key, even if it must first restore the store.
//  3. Restart the relay, unless it already runs with the new keys.
//  4. Take a backup, and drill it.
//  5. Report the result. Then delete MBX_RELAY_REKEY_FROM and the journal.
//
// Every step after the first is safe to repeat. A run that finds a journal therefore takes the keys
// from the folder, and starts at the second.
package rekey

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// Options selects the keys to replace.
type Options struct {
	RelayKey, BackupKey bool
	IdentityFile        string // has the old identities that the variables do not show; may be ""
	Now                 time.Time
}

// Replacement is a replacement of keys that has been checked. Call Close when done.
type Replacement struct {
	journal
	platform Platform
	folder   keyFolder
	resumed  bool
	keys     map[string]string // by file name
	sealed   []string          // the variables whose values cannot be read
}

// Plan checks a replacement, or finds the one that is unfinished. It changes nothing.
func Plan(ctx context.Context, p Platform, o Options) (_ *Replacement, err error) {
	r := &Replacement{platform: p, keys: map[string]string{}}
	if r.folder, err = lockFolder(p.describe().parent); err != nil {
		return nil, err
	}
	unfinished, err := r.folder.readJournal()
	switch {
	case err != nil:
	case unfinished != nil:
		r.journal, r.resumed = *unfinished, true
		err = r.planRest(ctx, o)
	default:
		err = r.planNew(ctx, o)
	}
	if err == nil {
		err = p.checkVariables(r.listVariables())
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("nothing was changed: %w", err), r.Close())
	}
	return r, nil
}

// Close lets another replacement begin.
func (r *Replacement) Close() error { return r.folder.lock.Close() }

// variable is a value to set.
type variable struct{ name, value string }

// listVariables returns the variables in an order in which a relay can start after each. It can then
// decrypt whatever it encrypts, and it never has a key that its store would refuse.
func (r *Replacement) listVariables() (list []variable) {
	if r.Recipient != "" && r.HasIdentity {
		list = append(list, variable{config.EnvIdentity, r.keys[identityFile]})
	}
	if r.Recipient != "" {
		list = append(list, variable{config.EnvRecipient, r.Recipient})
	}
	if r.To != "" {
		list = append(list, variable{config.EnvRekeyFrom, r.From}, variable{config.EnvKey, r.keys[relayKeyFile]})
	}
	return list
}

// Run does the steps, and names each on progress. Once the keys are in use, it calls report even if a
// step fails. It deletes the journal last, so that no interruption can hide what the operator must save.
func (r *Replacement) Run(ctx context.Context, progress io.Writer, report func(Result) error) error {
	if !r.resumed {
		fmt.Fprintln(progress, "saving the new keys in", r.folder.path)
		if err := errors.Join(r.platform.protect(r.folder.path), r.platform.protect(r.folder.partial())); err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}
		if err := r.folder.create(r.journal, r.keys); err != nil {
			return fmt.Errorf("nothing was changed, because the new keys could not be saved: %w", err)
		}
	}
	err := r.replace(ctx, progress, report)
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	return fmt.Errorf("%w; the replacement is unfinished: keep %s, and run this command again", err, r.folder.path)
}

func (r *Replacement) replace(ctx context.Context, progress io.Writer, report func(Result) error) error {
	if err := r.folder.sync(); err != nil {
		return err
	}
	result := r.newResult()
	fmt.Fprintln(progress, "setting", strings.Join(result.Variables, ", "))
	if err := r.platform.setVariables(ctx, r.listVariables()); err != nil {
		return err
	}
	fmt.Fprintln(progress, r.platform.describe().restarting)
	state, err := r.activate(ctx)
	if err != nil {
		return err
	}
	if r.To != "" {
		result.Confirm = admin.ConfirmKeyCommand(state.PublicURL, r.To)
	}
	if result.Save, err = r.listFilesToSave(); err != nil {
		return err
	}
	// The keys are in use, so they must be saved and confirmed even if no backup can be taken.
	err = r.backUp(ctx, progress, state, &result)
	result.Finished = err == nil
	if err := errors.Join(err, report(result)); err != nil {
		return err
	}
	return r.finish(ctx)
}

// backUp takes and drills a backup, and lists the old ones. It adds each success to result.
func (r *Replacement) backUp(ctx context.Context, progress io.Writer, state State, result *Result) error {
	fmt.Fprintln(progress, "taking a backup")
	m, err := runRelayCommand[backup.Manifest](ctx, r.platform, "backup")
	if err == nil && m.Fingerprint != state.Fingerprint {
		err = fmt.Errorf("it has the relay key %q, not %s", m.Fingerprint, state.Fingerprint)
	}
	if err != nil {
		return fmt.Errorf("take a backup: %w", err)
	}
	result.Backup = &m

	fmt.Fprintln(progress, "drilling the backup")
	receipt, err := runRelayCommand[drill.Receipt](ctx, r.platform, r.withIdentity("drill")...)
	if err == nil && !receipt.Passed {
		err = errkind.Unhealthy(errors.New("it did not pass"))
	}
	if err != nil {
		return fmt.Errorf("drill the backup: %w", err)
	}
	result.Drill = &receipt

	fmt.Fprintln(progress, "listing the backups of the old keys")
	return r.listOldBackups(ctx, result)
}

// activate returns the state of the relay once it runs with the new keys.
func (r *Replacement) activate(ctx context.Context) (State, error) {
	if err := r.platform.awaitRestart(ctx); err != nil {
		return State{}, err
	}
	// After an error, the restart may repair the relay, and otherwise reports the cause.
	if state, err := readState(ctx, r.platform); err == nil && r.isInUse(state) {
		return state, nil
	}
	if err := r.platform.restart(ctx); err != nil {
		return State{}, err
	}
	state, err := readState(ctx, r.platform)
	if err == nil && !r.isInUse(state) {
		err = errkind.Unhealthy(errors.New("the relay has restarted, but does not use the new keys: check whether another setting overrides them"))
	}
	return state, err
}

func (r *Replacement) isInUse(state State) bool {
	if r.To != "" && state.Fingerprint != r.To {
		return false
	}
	if r.Recipient == "" {
		return state.Running
	}
	hasRecipient := slices.Equal(state.Recipients, []string{r.Recipient}) && state.BackupKeyObstacle == ""
	return state.Running && hasRecipient && slices.Contains(state.Identities, r.Recipient) == r.HasIdentity
}

// listOldBackups only notes a refusal. A relay without an identity refuses until the operator has
// drilled a backup with one.
func (r *Replacement) listOldBackups(ctx context.Context, result *Result) error {
	type listing struct {
		Decisions []backup.Decision
		Notes     []string
	}
	list, err := runRelayCommand[listing](ctx, r.platform, r.withIdentity("backups", "prune", "--old-keys", "--dry-run")...)
	if errors.Is(err, errkind.ErrRefused) {
		list.Notes, err = []string{"the old backups cannot be listed yet: " + err.Error()}, nil
	}
	if err != nil {
		return fmt.Errorf("list the old keys' backups: %w", err)
	}
	result.OldBackups, result.Notes = list.Decisions, list.Notes
	return nil
}

// withIdentity gives a command the new identity, if the relay lacks it and runs on this machine.
func (r *Replacement) withIdentity(args ...string) []string {
	if r.isIdentityOffRelay() && r.platform.describe().isLocal {
		return append(args, "--identity", r.folder.file(identityFile))
	}
	return args
}

// isIdentityOffRelay reports whether only the folder has the new identity.
func (r *Replacement) isIdentityOffRelay() bool { return r.Recipient != "" && !r.HasIdentity }

// keepsFolder reports whether the folder has a key that the operator cannot copy from elsewhere.
func (r *Replacement) keepsFolder() bool {
	return r.platform.describe().envFile == "" || r.isIdentityOffRelay()
}

func (r *Replacement) listFilesToSave() (paths []string, err error) {
	if file := r.platform.describe().envFile; file != "" {
		paths = append(paths, file)
		if r.isIdentityOffRelay() {
			paths = append(paths, r.folder.file(identityFile))
		}
		return paths, nil
	}
	return r.folder.listKeys()
}

func (r *Replacement) finish(ctx context.Context) error {
	if r.To != "" {
		if err := r.platform.deleteVariable(ctx, config.EnvRekeyFrom); err != nil {
			return err
		}
	}
	if r.keepsFolder() {
		return r.folder.finish()
	}
	return r.folder.remove()
}
