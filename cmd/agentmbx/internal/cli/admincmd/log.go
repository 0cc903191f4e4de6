package admincmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

func newAdminLog(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "log",
		Short: "List the relay log: who did what, and why",
		Long: `List the relay log, newest first: backups, restores, drills, epoch changes, sweeps
and admin actions. The log keeps the last 1000 entries of each kind.

--follow prints the last entries oldest first, then new ones as they are written, also
across restarts of the relay. With --json it prints one object per line.`,
		Example: `  agentmbx relay admin log --since 12h
  agentmbx relay admin log --since "2027-01-05 22:00" --until "2027-01-06 06:00" --all
  agentmbx relay admin log --op hold --json
  agentmbx relay admin log --follow`,
	}
	at := connect.Bind(cmd)
	listing := cmdutil.BindListing(cmd, "before")
	f := connect.BindLog(cmd)
	cmd.Flags().StringVar(&f.Text, "text", "", "only entries whose kind or details contain this `text`")
	cmd.MarkFlagsMutuallyExclusive("follow", "before")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx := cmd.Context()
		if err := f.Parse(time.Now()); err != nil {
			return err
		}
		if f.Follow {
			f.Limit = listing.Limit
			if listing.All {
				f.Limit = admin.MaxLog
			}
			return at.FollowLog(ctx, e, f.LogFilter, listing.JSON || listing.JSONLines)
		}
		return at.With(ctx, e, func(svc admin.Service) (err error) {
			if f.Op, err = connect.LogOp(ctx, svc, f.Op); err != nil {
				return err
			}
			return cmdutil.PrintList(e, listing, logList(ctx, svc, f.LogFilter))
		})
	}
	return cmd
}

func logList(ctx context.Context, svc admin.Service, f admin.LogFilter) cmdutil.List[admin.LogEntry] {
	return cmdutil.List[admin.LogEntry]{
		One: "line", Many: "lines",
		Heading: "ID\tAT\tOP\tRECEIPT",
		Cells: func(l admin.LogEntry) []string {
			return []string{fmt.Sprint(l.ID), cmdutil.TimeOrDash(l.At), l.Op, string(l.Receipt)}
		},
		Page: func(p admin.Paging) (admin.Page[admin.LogEntry], error) {
			return cmdutil.PageByID(p, func(l admin.LogEntry) int64 { return l.ID }, func(before int64, limit int) ([]admin.LogEntry, bool, error) {
				f.Before, f.Limit = before, limit
				return admin.LogPage(ctx, svc, f)
			})
		},
	}
}
