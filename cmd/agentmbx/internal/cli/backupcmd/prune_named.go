package backupcmd

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// pruneNamed removes the named backups from the relay's backup folder.
func pruneNamed(ctx context.Context, e cmdutil.Streams, target *connect.Target, s config.Settings, names []string, flags *cmdutil.ActionFlags) (done []backup.Decision, err error) {
	opened := false
	err = target.Builder(e).Open(ctx, func(svc admin.API) (err error) {
		opened = true
		done, err = confirmAndRemove(e, flags, func(dryRun bool) ([]backup.Decision, error) {
			return svc.RemoveBackups(ctx, admin.RemoveBackupsAction{Action: flags.Action(), Names: names, DryRun: dryRun})
		})
		return err
	})
	if opened || target.Remote() || storage.Locate(s).Shared() || ctx.Err() != nil {
		return done, err
	}
	fmt.Fprintln(e.Err, "note: the relay log will not show this, because the store cannot be opened: "+display.OneLine(err))
	done, err = confirmAndRemove(e, flags, func(dryRun bool) ([]backup.Decision, error) {
		return storage.RemoveBackups(ctx, s, names, dryRun)
	})
	return done, classify.Admin(err)
}

func confirmAndRemove(e cmdutil.Streams, flags *cmdutil.ActionFlags, remove func(dryRun bool) ([]backup.Decision, error)) ([]backup.Decision, error) {
	plan, err := remove(true)
	if err != nil || flags.DryRun {
		return plan, err
	}
	question := "remove " + display.Plural(len(plan), "backup") + " from the backup folder; a backup that is in no bucket is then gone for good"
	if err := confirmRemoval(e, flags, plan, question); err != nil {
		return nil, err
	}
	return remove(false)
}

// confirmRemoval shows the plan, unless --yes is given, and asks.
func confirmRemoval(e cmdutil.Streams, flags *cmdutil.ActionFlags, plan []backup.Decision, question string) error {
	if !flags.Yes {
		if err := printPruneOutput(cmdutil.Streams{Out: e.Err, Target: e.Target}, newPruneOutput(plan, true)); err != nil {
			return err
		}
	}
	return flags.Confirm(e, question)
}
