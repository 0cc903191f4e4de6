package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// viaSocket has the relay on the admin socket restore the backup that name means to this process.
func (c *restoreCommand) viaSocket(ctx context.Context, s config.Settings, relay *api.Client, name string) (err error) {
	c.useShellIdentity(s)
	file, err := storage.ResolveBackup(ctx, io.Discard, s, name)
	if err != nil {
		return err
	}
	if restore.MeansLatest(name, file) { // only the name lets the relay go on to an older backup
		return c.viaRelay(ctx, relay, admin.RestoreAction{Name: name})
	}
	if offsite.IsURL(file) {
		return c.viaRelay(ctx, relay, admin.RestoreAction{File: file})
	}
	shared, err := sharesBackup(ctx, relay, file)
	switch {
	case shared:
		return c.viaRelay(ctx, relay, admin.RestoreAction{File: file})
	case errors.Is(err, fs.ErrNotExist): // the relay may know it, as a rollback copy or in its container
		return c.viaRelay(ctx, relay, admin.RestoreAction{Name: name})
	case err != nil:
		return err
	}
	staging, relayPath, err := stagingFolder(ctx, relay)
	if err != nil {
		return err
	}
	claimed, release := claimScratch(ctx, s)
	defer release(nil)
	context.AfterFunc(claimed, func() { // the command may be waiting for a confirmation
		if errors.Is(context.Cause(claimed), backup.ErrNoSpace) {
			_ = release(os.RemoveAll(staging)) // the removal below reports a failure
		}
	})
	defer func() {
		if !errors.Is(err, workflow.ErrRestoreUnknown) { // otherwise the relay needs the copy, and removes it
			err = errors.Join(err, os.RemoveAll(staging))
		}
	}()
	if err := stageBackup(file, staging); err != nil {
		return fmt.Errorf("the relay cannot read %s, so it must be copied into %s: %w", file, s.StoreDir, err)
	}
	return c.viaRelay(ctx, relay, admin.RestoreAction{File: filepath.Join(relayPath, filepath.Base(file)), CopyOf: file})
}

// sharesBackup reports whether the relay can read a backup and any manifest.
func sharesBackup(ctx context.Context, relay *api.Client, file string) (bool, error) {
	if shared, err := relay.SharesPath(ctx, file); !shared {
		return false, err
	}
	shared, err := relay.SharesPath(ctx, file+".json")
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	return shared, err
}

// stageBackup copies a backup and any manifest into dir.
func stageBackup(file, dir string) error {
	if sidecars, err := sqlite.Sidecars(file); err != nil {
		return err
	} else if len(sidecars) > 0 {
		return fmt.Errorf("%w: it is incomplete without %s", backup.ErrBad, sidecars[0])
	}
	if err := stageFile(file+".json", dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return stageFile(file, dir)
}

// stageFile copies a file into dir, if that leaves the relay enough space for mail.
func stageFile(file, dir string) error {
	info, err := os.Lstat(file)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%w: %s is not a regular file", backup.ErrBad, file)
	}
	if free, disk, err := safefile.Space(dir); err != nil {
		return err
	} else if free < info.Size()+store.LeastFree(disk) {
		return backup.ErrNoSpace
	}
	in, err := safefile.Open(file)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := safefile.OpenOwned(filepath.Join(dir, filepath.Base(file)), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}

// viaRelay has a running relay restore the backup that a selects.
func (c *restoreCommand) viaRelay(ctx context.Context, relay *api.Client, a admin.RestoreAction) (err error) {
	a.Action, a.Force, a.DryRun = c.flags.Action(), c.Force, c.DryRun
	if a.Identity, err = c.readIdentity(); err != nil {
		return errkind.Usage(err)
	}
	checkPlan := func(plan restore.Receipt) error {
		if !c.target.Remote() {
			return nil
		}
		return checkSameAsLocal(ctx, a.Name, plan.SHA256)
	}
	show, hide := cmdutil.ProgressBar(c.e, "restore")
	receipt, err := workflow.Restore(ctx, relay, a, func(plan restore.Receipt) error {
		hide()
		if err := checkPlan(plan); err != nil {
			return err
		}
		err := c.confirm(plan)
		show, hide = cmdutil.ProgressBar(c.e, "restore")
		return err
	}, func(stage string, done, total int64) { show(cmdutil.Printable(stage), done, total) })
	hide()
	if err == nil && c.DryRun {
		err = checkPlan(receipt)
	}
	if err != nil {
		return err
	}
	if receipt.Undo != "" {
		receipt.Undo = c.restartCommand(receipt.Rollback, relay.Location())
	}
	status := strings.Join([]string{"agentmbx relay status", c.e.Target.Pinned(relay.Location())}, " ")
	report := func(r restore.Receipt) error {
		return c.print(r, "the relay is serving again, and will take a backup; check it with "+status)
	}
	if c.DryRun {
		return report(receipt)
	}
	return storage.ReportRestore(receipt, report)
}

// useShellIdentity defaults to the identity in this shell's settings, which the relay may lack.
// A file that this process cannot read may be one that only the relay has.
func (c *restoreCommand) useShellIdentity(s config.Settings) {
	c.identityText = s.AgeIdentity
	if c.identityFile == "" && s.AgeIdentityFile != "" {
		text, _ := safefile.Read(s.AgeIdentityFile, connect.MaxIdentityFile) // the relay reports its own error
		c.identityText = backup.IdentityText(text)
	}
}

// readIdentity returns the content of --identity, which the relay may be unable to read itself.
func (c *restoreCommand) readIdentity() (string, error) {
	if c.identityFile == "" {
		return c.identityText, nil
	}
	return readIdentityFile(c.identityFile)
}

// readIdentityFile returns the content of a valid age identity file, to send to a relay.
func readIdentityFile(path string) (string, error) {
	text, err := safefile.Read(path, connect.MaxIdentityFile)
	if err != nil {
		return "", fmt.Errorf("read the age identities: %w", err)
	}
	_, err = backup.ParseIdentities(path, text)
	return backup.IdentityText(text), err
}

// confirm shows the plan and asks. It prints nothing for a script that reads JSON.
func (c *restoreCommand) confirm(plan restore.Receipt) error {
	asks := !c.flags.Yes && cmdutil.Interactive(c.e.In)
	if c.flags.JSON && !asks {
		return (&cmdutil.ActionFlags{Yes: c.flags.Yes}).Ask(c.e)
	}
	if err := c.confirmPlan(plan, "restart the relay and replace its store with this backup"); err != nil {
		return err
	}
	fmt.Fprintln(c.e.Err, "asking the relay to restart; it restores even if this command is interrupted")
	return nil
}
