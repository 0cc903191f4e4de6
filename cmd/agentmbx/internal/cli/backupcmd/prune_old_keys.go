package backupcmd

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// oldKeysOutput is what `relay backups prune --old-keys --json` prints.
type oldKeysOutput struct {
	pruneOutput
	Drilled string   `json:"drilled"`
	Notes   []string `json:"notes,omitempty"`
}

// pruneOldKeys deletes the backups that old keys protect. Unless it is a dry run, the result fails if any stays.
func pruneOldKeys(ctx context.Context, e cmdutil.Streams, target *connect.Target, s config.Settings, identityFile string, flags *cmdutil.ActionFlags) (*cmdutil.Result, error) {
	a := admin.PruneOldKeysAction{Action: flags.Action(), DryRun: true}
	var err error
	if identityFile != "" {
		if a.Identity, err = backup.ReadIdentityText(identityFile); err != nil {
			return nil, errkind.Usage(err)
		}
	}
	var result admin.OldKeysResult
	err = target.Builder(e).Open(ctx, func(svc admin.API) (err error) {
		if result, err = svc.PruneOldKeys(ctx, a); err != nil {
			return err
		}
		if !target.Remote() && !connect.Running(svc) { // a running relay has used the value already
			keepRestoreSource(result.Decisions, s.RestoreSource())
		}
		if a.Paths = backup.RemovedPaths(result.Decisions); flags.DryRun || len(a.Paths) == 0 {
			return nil
		}
		question := "delete " + display.Plural(len(a.Paths), "backup file") + " for good; the relay can then no longer go back to before its keys were replaced"
		if err := confirmRemoval(e, flags, result.Decisions, question); err != nil {
			return err
		}
		a.DryRun = false
		result, err = svc.PruneOldKeys(ctx, a)
		return err
	})
	out := oldKeysOutput{newPruneOutput(result.Decisions, flags.DryRun), result.Drilled, result.Notes}
	r := cmdutil.Render(out, printOldKeysOutput)
	if out.Kept > 0 && !flags.DryRun {
		r.FailWith(errkind.Refused(errors.New("not all backups of old keys were deleted: fix the cause of each that was kept, and run this command again")))
	}
	return r, err
}

// keepRestoreSource keeps the backup that the next start restores.
func keepRestoreSource(plan []backup.Decision, source string) {
	for i, d := range plan {
		if filepath.Base(d.Path) == filepath.Base(source) {
			plan[i].Remove, plan[i].Why = false, "MBX_RELAY_RESTORE_FROM names it"
		}
	}
}

func printOldKeysOutput(e cmdutil.Streams, out oldKeysOutput) error {
	for _, note := range out.Notes {
		e.Advise("note: " + cmdutil.Printable(note))
	}
	if len(out.Decisions) == 0 {
		return cmdutil.PrintLines(e.Out, "there are no backups under old keys")
	}
	return printPruneOutput(e, out.pruneOutput)
}
