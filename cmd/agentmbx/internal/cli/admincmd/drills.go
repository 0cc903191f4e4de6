package admincmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/backupcmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func newAdminDrills(e cmdutil.Streams) *cobra.Command {
	list := listDrills(e, &cobra.Command{
		Use:     "list",
		Short:   "List drills, newest first",
		Example: `  agentmbx relay admin drills list --limit 1 --json`,
	})
	return listDrills(e, cmdutil.NewGroup(&cobra.Command{
		Use:   "drills",
		Short: "List past drills (trial restores)",
		Long: `List drills (trial restores), newest first: the backup that was tested, the result, the
age of the oldest mail that a recovery could lose (RPO) and the time the restore took (RTO).
The RPO is the backup's age, unless the drill covered the waiting mail in the bucket.
--json includes every check. "relay drill" runs one.`,
		Example: `  agentmbx relay admin drills --store-dir ./data`,
	}, list, cmdutil.Unlisted(newAdminDrillsRun(e))))
}

// drillEntry is a drill in the relay log.
type drillEntry struct {
	ID      int64         `json:"id"` // the log entry's ID
	At      time.Time     `json:"at"`
	Receipt drill.Receipt `json:"receipt"`
}

func listDrills(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	var since time.Time
	cmdutil.BindSince(cmd, "drills", &since)
	return onRelay(e, cmd).List("before", func(ctx context.Context, svc admin.API, _ []string) (cmdutil.Pager, error) {
		return cmdutil.List[drillEntry]{
			One: "drill", Many: "drills",
			Heading: "ID\tAT\tRESULT\tRPO\tRTO\tBACKUP\tFAULT",
			Cells: func(d drillEntry) []string {
				r := d.Receipt
				result, fault := "passed", ""
				if !r.Passed {
					result, fault = "FAILED", r.FirstFault()
				}
				return []string{fmt.Sprint(d.ID), cmdutil.TimeOrDash(d.At), result, drill.FormatSeconds(r.RPO), drill.FormatSeconds(r.RTO),
					cmp.Or(filepath.Base(r.File), "-"), fault}
			},
			Page: func(p admin.Paging) (admin.Page[drillEntry], error) {
				return cmdutil.PageByID(p, func(d drillEntry) int64 { return d.ID }, func(before int64, limit int) ([]drillEntry, bool, error) {
					return fetchDrills(ctx, svc, since, before, limit)
				})
			},
		}, nil
	})
}

func fetchDrills(ctx context.Context, svc admin.API, since time.Time, before int64, limit int) (found []drillEntry, more bool, err error) {
	lines, more, err := admin.LogPage(ctx, svc, admin.LogFilter{Op: admin.JobDrill, Since: since, Before: before, Limit: limit})
	if err != nil {
		return nil, false, err
	}
	found = make([]drillEntry, len(lines))
	for i, l := range lines {
		found[i] = drillEntry{ID: l.ID, At: l.At}
		if err := json.Unmarshal(l.Receipt, &found[i].Receipt); err != nil {
			return nil, false, fmt.Errorf("parse the drill report in relay log entry %d: %w", l.ID, err)
		}
	}
	return found, more, nil
}

func newAdminDrillsRun(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "run [FILE]",
		Short: "Run a trial restore of a backup now",
		Long: `Run a trial restore of the newest verified backup, or of FILE. Prefer "relay drill",
which does the same. The exit code is 5 if a check fails.`,
		Example: `  agentmbx relay admin drills run --store-dir ./data
  agentmbx relay admin drills run data/backups/relay-20261130T031700Z-000017.db --json`,
		Args: cmdutil.NArgs(0, 1, "the backup to test"),
	}
	cmdutil.Check(cmd, func(args []string) error {
		if slices.Contains(args, "") {
			return errkind.Usage(errors.New("FILE is empty: give the path of a backup, or omit it to test the newest"))
		}
		return nil
	})
	return backupcmd.BindDrill(e, cmd)
}
