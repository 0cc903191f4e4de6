package backupcmd

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func NewBackups(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backups",
		Short: "List local and off-site backups",
		Long: `List the backups in the backup folder, then those in the bucket, each newest first.
The order follows their numbers, not the clock. The folder and the bucket number their
backups separately, so one backup may have two numbers. This also works when the store
or the relay key is lost.`,
		Example: `  agentmbx relay backups --store-dir ./data
  agentmbx relay backups prune --dry-run`,
	}
	r := config.Bind(cmd, "store-dir", "backup-dir")
	asJSON := cmdutil.JSONFlag(cmd)
	r.Run(func(s config.Settings, _ []string) error {
		if exists, err := storage.Available(cmd.Context(), s); err == nil && !exists {
			if list, err := listWithoutStore(cmd.Context(), s); err != nil {
				return cmdutil.AdminError(err)
			} else if len(list) > 0 || s.BackupURL != "" {
				return showEntries(e, list, *asJSON)
			}
		}
		return daemon.WithService(cmd.Context(), e, s, func(svc admin.Service, running bool) error {
			OwnSettings(e, running, r.Given("backup.dir"))
			return ShowBackups(cmd.Context(), e, svc, *asJSON)
		})
	})
	cmd.AddCommand(newPruneBackups(e))
	return cmd
}

func ShowBackups(ctx context.Context, e cmdutil.Streams, svc admin.Service, asJSON bool) error {
	list, err := svc.Backups(ctx)
	if err != nil {
		return cmdutil.AdminError(err)
	}
	return showEntries(e, list, asJSON)
}

// showEntries prints list, and fails if the folder or the bucket could not be listed.
func showEntries(e cmdutil.Streams, list []backup.Entry, asJSON bool) (err error) {
	switch {
	case asJSON:
		err = cmdutil.PrintJSON(e.Out, append([]backup.Entry{}, list...))
	case len(list) == 0:
		_, err = fmt.Fprintln(e.Out, "no backups yet; take one with: agentmbx relay backup")
	default:
		err = printBackups(e.Out, list)
	}
	for _, b := range list {
		if b.Receipt.File == "" && err == nil {
			err = fmt.Errorf("the list is incomplete: %s", b.Problem)
		}
	}
	return err
}

// OwnSettings notes that the given settings do not apply, if a running relay does the work.
func OwnSettings(e cmdutil.Streams, running bool, given []string) {
	if running && len(given) > 0 {
		fmt.Fprintf(e.Err, "note: the running relay uses its own settings, not this command's %s\n", strings.Join(given, " and "))
	}
}

func printBackups(out io.Writer, list []backup.Entry) error {
	w := cmdutil.NewTable(out)
	fmt.Fprintln(w, "N\tTAKEN\tAGE\tBYTES\tITEMS\tVERIFIED\tENCRYPTED\tFILE\tPROBLEM")
	for _, b := range list {
		n, taken, age := "-", "-", "-"
		if b.Receipt.N > 0 {
			n = fmt.Sprint(b.Receipt.N)
		}
		if !b.Receipt.At.IsZero() {
			taken, age = wire.FormatTime(b.Receipt.At), display.Age(b.Age)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%d\t%s\t%s\t%s\t%s\n", n, taken, age, b.Receipt.Bytes, b.Receipt.Items,
			cmdutil.YesNo(b.Verified), cmdutil.YesNo(b.Receipt.Encrypted), displayName(b.Path), cmdutil.Printable(b.Problem))
	}
	if numbersDiffer(list) {
		fmt.Fprintln(w, "The folder and the bucket number their backups separately: compare them by TAKEN, not by N.")
	}
	for _, b := range list {
		if b.Receipt.Warning != "" {
			fmt.Fprintf(w, "WARNING: %s\n", cmdutil.Printable(b.Receipt.Warning))
		}
	}
	return w.Flush()
}

// numbersDiffer reports whether a backup is listed under two numbers.
func numbersDiffer(list []backup.Entry) bool {
	numbers := map[string]int64{}
	for _, b := range list {
		if r := b.Receipt; r.SHA256 != "" && r.N > 0 {
			if n, ok := numbers[r.SHA256]; ok && n != r.N {
				return true
			}
			numbers[r.SHA256] = r.N
		}
	}
	return false
}

// pruned is what `relay backups prune --json` prints.
type pruned struct {
	DryRun    bool              `json:"dry_run"`
	Kept      int               `json:"kept"`
	Removed   int               `json:"removed"`
	Decisions []backup.Decision `json:"decisions"`
}

func newPruneBackups(e cmdutil.Streams) *cobra.Command {
	var asJSON, dryRun bool
	var reason string
	cmd := &cobra.Command{
		Use:   "prune",
		Short: "Remove old backups",
		Long: `Remove all but the newest MBX_BACKUP_KEEP verified backups, and show why each is
kept or removed. This also happens after every backup. Older backups are also
removed if the newest could not be drilled or restored for lack of disk space. Only
this relay's backups are removed, and never the newest verified one.`,
		Example: `  agentmbx relay backups prune --dry-run
  agentmbx relay backups prune --store-dir ./data --json`,
	}
	r := config.Bind(cmd, "store-dir", "backup-dir")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show what would be removed without removing it")
	cmd.Flags().StringVar(&reason, "reason", "", "reason to record in the relay log")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		return cmdutil.CheckAction(admin.Action{Actor: cmdutil.Actor(), Reason: reason})
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	r.Run(func(s config.Settings, _ []string) error {
		return runPruneBackups(cmd.Context(), e, s, r.Given("backup.dir", "backup.keep"), pruned{DryRun: dryRun}, reason, asJSON)
	})
	return cmd
}

func runPruneBackups(ctx context.Context, e cmdutil.Streams, s config.Settings, given []string, p pruned, reason string, asJSON bool) error {
	return daemon.WithService(ctx, e, s, func(svc admin.Service, running bool) error {
		OwnSettings(e, running, given)
		list, err := svc.PruneBackups(ctx, p.DryRun, admin.Action{Actor: cmdutil.Actor(), Reason: reason})
		if err != nil {
			return cmdutil.AdminError(err)
		}
		p.Decisions = append([]backup.Decision{}, list...)
		for _, d := range list {
			if d.Remove {
				p.Removed++
			} else {
				p.Kept++
			}
		}
		if asJSON {
			return cmdutil.PrintJSON(e.Out, p)
		}
		return printPruned(e.Out, p)
	})
}

func printPruned(out io.Writer, p pruned) error {
	verb, sum := "removed", "%d removed, %d kept\n"
	if p.DryRun {
		verb, sum = "remove", "%d would be removed, %d kept\n"
	}
	w := cmdutil.NewTable(out)
	for _, d := range p.Decisions {
		what := "keep"
		if d.Remove {
			what = verb
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", what, displayName(d.Path), cmdutil.Printable(d.Why))
	}
	fmt.Fprintf(w, sum, p.Removed, p.Kept)
	return w.Flush()
}
