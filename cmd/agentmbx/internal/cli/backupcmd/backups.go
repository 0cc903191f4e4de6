package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func NewBackups(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backups",
		Short: "List local and off-site backups",
		Long: `List the backups in the backup folder and the bucket, newest first. This also works
when the store or the relay key is lost.

On a terminal, each backup is one row, with its problems below it. Other commands take
its NAME. STATUS is one of:

  verified       every copy is good
  after restore  the same, and it is a copy of a restored store
  before rekey   the same, and it has a former relay key; it is never "latest"
  BAD COPY       one copy is damaged, and another is good
  foreign copy   one copy is not this relay's, and another is good
  INVALID        it is damaged
  foreign        it is not known to be this relay's

In a pipe, each copy is a row: first the folder's, then the bucket's. The order follows
their numbers, not the clock. The folder and the bucket number their backups separately,
so one backup may have two numbers. Backups from before a rekey come last, and have
their own numbers.

Stores that a restore has replaced, and copies from before a migration, are listed
afterwards on standard error. --replaced lists only those, also as JSON.`,
		Example: `  agentmbx relay backups --store-dir ./data
  agentmbx relay backups --replaced --json
  agentmbx relay backups prune --dry-run`,
	}
	cmd.AddCommand(newPruneBackups(e))
	return BindList(e, cmd)
}

// BindList completes a command that lists backups.
func BindList(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	target := connect.Bind(cmd, "backup-dir")
	onlyReplaced := cmd.Flags().Bool("replaced", false, "list replaced stores and copies from before a migration instead")
	asJSON := cmdutil.JSONFlag(cmd)
	return target.SettingsBuilder(e).Run(func(ctx context.Context, s config.Settings, _ []string) error {
		if *onlyReplaced {
			list, err := listReplaced(ctx, e, target, s)
			if err != nil {
				return err
			}
			return replacedListResult(list).Write(e, *asJSON)
		}
		list, err := listBackups(ctx, e, target, s)
		if err != nil {
			return err
		}
		err = backupListResult(list).Write(e, *asJSON)
		if *asJSON {
			return err
		}
		return cmp.Or(err, noteReplaced(ctx, e, target, s))
	})
}

func listBackups(ctx context.Context, e cmdutil.Streams, target *connect.Target, s config.Settings) (list []backup.Entry, err error) {
	if !target.Remote() {
		if exists, err := storage.Locate(s).Available(ctx); err == nil && !exists {
			warn := func(text string) { cmdutil.WarnEvenIfQuiet(e, text) }
			key, _, _ := storage.ReadKey(s, storage.KeyExisting) // without a key, local backups are listed as foreign
			if list, err = s.Catalog().ListAs(ctx, key, warn); err != nil || len(list) > 0 || s.BackupURL != "" {
				return list, classify.Admin(err)
			}
		}
	}
	err = target.With(ctx, e, func(svc admin.API) (err error) {
		noteIgnoredSettings(ctx, e, svc, target, "backup.dir")
		list, err = svc.Backups(ctx)
		return classify.Admin(err)
	})
	return list, err
}

// backupListResult prints list, and then fails if the folder or the bucket could not be listed.
func backupListResult(list []backup.Entry) *cmdutil.Result {
	if len(list) == 0 {
		return cmdutil.Advice([]backup.Entry{}, "no backups yet; take one with: agentmbx relay backup")
	}
	r := cmdutil.Render(list, printBackups)
	if i := slices.IndexFunc(list, func(b backup.Entry) bool { return b.Receipt.File == "" }); i >= 0 {
		r.FailWith(fmt.Errorf("the list is incomplete: %s", list[i].Problem))
	}
	return r
}

// noteIgnoredSettings notes which of the settings in keys the command was given, but a running
// relay has other values for.
func noteIgnoredSettings(ctx context.Context, e cmdutil.Streams, svc admin.API, target *connect.Target, keys ...string) {
	s, err := target.LocalSettings()
	if err != nil || !connect.Running(svc) || len(target.Settings.Given(keys...)) == 0 {
		return
	}
	status, _ := svc.Status(ctx) // unknown values count as different
	own := daemon.BackupSettings(s)
	keys = slices.DeleteFunc(keys, func(key string) bool { return own[key] == status.BackupSettings[key] })
	if given := target.Settings.Given(keys...); len(given) > 0 {
		fmt.Fprintf(e.Err, "note: the running relay uses its own settings, not this command's %s\n", strings.Join(given, " and "))
	}
}

// pruneOutput is what `relay backups prune --json` prints.
type pruneOutput struct {
	DryRun    bool              `json:"dry_run"`
	Kept      int               `json:"kept"`
	Removed   int               `json:"removed"`
	Decisions []backup.Decision `json:"decisions"`
}

func newPruneBackups(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "prune [NAME...]",
		Short: "Remove old backups or replaced stores",
		Long: `Keep the newest MBX_BACKUP_KEEP scheduled backups and as many unscheduled ones, remove
the rest, and show why each is kept or removed. An unscheduled backup is also removed
once MBX_BACKUP_KEEP scheduled ones are newer. MBX_BACKUP_KEEP_DAILY also keeps the last
backup of each of that many days. The relay prunes like this after every backup.

More backups are removed, unscheduled ones first and daily ones last, if the newest
could not be drilled or restored for lack of disk space. Only this relay's backups are
removed, and never the newest verified one. On a stopped relay, the command keeps at
least as many as the relay did, unless you set those variables.

With NAMEs, it asks for confirmation, and removes only those backups from the backup
folder. Their copies in a bucket stay.

--replaced removes no backup. It asks for confirmation, and removes the stores that
restores have replaced and the copies from before migrations. You can then no longer go
back to them. NAMEs select some of them. A file that a pending restore needs is kept.

--old-keys asks for confirmation, and deletes the backups of former relay keys and those
encrypted to an age key that is no longer a recipient. It covers the backup folder and
the bucket, with its old versions. Revocation records and waiting mail stay.

  - It refuses until a backup under the current keys has passed a drill that restored
    it: the off-site copy, if there is a bucket.
  - Only an identity shows the age key of a backup from before 0.13.0. If the relay has
    none, add --identity.
  - It keeps a backup if it cannot tell its key, if another store or relay may need it,
    or if a restore does. It says why, and exits with 3 unless it is a dry run.
  - It names the encrypted copies from before a migration, and leaves them to --replaced.
  - After an interruption, run it again.`,
		Example: `  agentmbx relay backups prune --dry-run
  agentmbx relay backups prune --store-dir ./data --json
  agentmbx relay backups prune NAME NAME
  agentmbx relay backups prune --replaced
  agentmbx relay backups prune --old-keys --dry-run`,
		Args: cobra.ArbitraryArgs,
	}
	target := connect.Bind(cmd, "backup-dir")
	replaced := cmd.Flags().Bool("replaced", false, "remove replaced stores and copies from before a migration instead")
	oldKeys := cmd.Flags().Bool("old-keys", false, "delete the backups that replaced keys protect instead")
	var identity string
	cmdutil.File.FlagVar(cmd, &identity, "identity", "", "with --old-keys, an age identity `file` on this machine")
	cmdutil.Check(cmd, func(names []string) error {
		switch {
		case *oldKeys && *replaced:
			return errkind.Usage(errors.New("use either --old-keys or --replaced"))
		case *oldKeys && len(names) > 0:
			return errkind.Usage(errors.New("--old-keys takes no NAME"))
		case !*oldKeys && identity != "":
			return errkind.Usage(errors.New("--identity requires --old-keys"))
		}
		return nil
	})
	flags := cmdutil.BindAction(cmd, false)
	cmd.Flag("yes").Usage = "with NAMEs, --replaced or --old-keys, do not ask for confirmation"
	return target.SettingsBuilder(e).Action(flags, func(ctx context.Context, s config.Settings, names []string) (_ *cmdutil.Result, err error) {
		var list []backup.Decision
		switch {
		case *oldKeys:
			return pruneOldKeys(ctx, e, target, s, identity, flags)
		case *replaced:
			list, err = pruneReplaced(ctx, e, target, s, names, flags)
		case len(names) > 0:
			list, err = pruneNamed(ctx, e, target, s, names, flags)
		default:
			err = target.Builder(e).Open(ctx, func(svc admin.API) (err error) {
				noteIgnoredSettings(ctx, e, svc, target, "backup.dir", "backup.keep", "backup.keep_daily")
				list, err = svc.PruneBackups(ctx, flags.DryRun, flags.Action())
				return err
			})
		}
		return cmdutil.Render(newPruneOutput(list, flags.DryRun), printPruneOutput), err
	})
}

func newPruneOutput(list []backup.Decision, dryRun bool) pruneOutput {
	removed := len(backup.RemovedPaths(list))
	return pruneOutput{DryRun: dryRun, Kept: len(list) - removed, Removed: removed, Decisions: append([]backup.Decision{}, list...)}
}

func printPruneOutput(e cmdutil.Streams, p pruneOutput) error {
	verb, sum := "removed", "%d removed, %d kept\n"
	if p.DryRun {
		verb, sum = "remove", "%d would be removed, %d kept\n"
	}
	w := cmdutil.NewTable(e.Out)
	for _, d := range p.Decisions {
		what := "keep"
		if d.Remove {
			what = verb
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", what, displayName(d.Path), cmdutil.Printable(e.Suggest(d.Why)))
	}
	fmt.Fprintf(w, sum, p.Removed, p.Kept)
	return w.Flush()
}

// backupArg requires one argument, the backup to which the command applies verb.
func backupArg(verb string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return fmt.Errorf("the backup to %s is missing: name a backup, or latest; see %s -h", verb, cmd.CommandPath())
		}
		return cmdutil.NArgs(1, 1, "")(cmd, args)
	}
}
