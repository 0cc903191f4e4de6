package relaycmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func NewLog(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "log",
		Short: "Show the relay log: backups, restores, drills, epochs, sweeps",
		Example: `  agentmbx relay log --store-dir ./data --limit 20
  agentmbx relay log --op rotate-epoch --json
  agentmbx relay log --since 12h --follow`,
	}
	r := config.Bind(cmd, "store-dir")
	f := connect.BindLog(cmd)
	cmd.Flags().IntVar(&f.Limit, "limit", 50, "maximum number of entries, newest first")
	asJSON := cmdutil.JSONFlag(cmd)
	return r.Builder(e).Run(func(ctx context.Context, s config.Settings, _ []string) (err error) {
		if f.Limit < 1 || f.Limit > admin.MaxLog {
			return cmdutil.Usage(fmt.Errorf("--limit is %d: must be from 1 to %d", f.Limit, admin.MaxLog))
		}
		if err := f.Parse(time.Now()); err != nil {
			return err
		}
		if f.Follow {
			return connect.FollowLocalLog(ctx, e, s, f.LogFilter, *asJSON)
		}
		return daemon.WithService(ctx, e, s, func(svc admin.Service) error {
			if f.Op, err = connect.LogOp(ctx, svc, f.Op); err != nil {
				return err
			}
			return printLog(ctx, e, svc, f.LogFilter, *asJSON)
		})
	})
}

// printLog prints a page at a time, because the whole log may be large.
func printLog(ctx context.Context, e cmdutil.Streams, svc admin.Service, f admin.LogFilter, asJSON bool) error {
	doc := cmdutil.Rows[admin.LogEntry]{Bare: true, JSON: asJSON}
	more := true
	for more && f.Limit > 0 {
		var list []admin.LogEntry
		var err error
		if list, more, err = admin.LogPage(ctx, svc, f); err != nil {
			return cmdutil.AdminError(err)
		}
		if n := len(list); n > 0 {
			f.Before, f.Limit = list[n-1].ID, f.Limit-n
		}
		if asJSON {
			if err := doc.Add(list); err != nil {
				return err
			}
			if err := doc.Flush(e.Out); err != nil {
				return err
			}
			continue
		}
		w := cmdutil.NewTable(e.Out)
		for _, l := range list {
			fmt.Fprintf(w, "%s\t%s\t%s\n", wire.FormatTime(l.At), cmdutil.Printable(l.Op), cmdutil.EscapeJSON(l.Receipt))
		}
		if err := w.Flush(); err != nil {
			return err
		}
	}
	doc.End("")
	if err := doc.Flush(e.Out); err != nil || !more || asJSON {
		return err
	}
	return cmdutil.NoteOlder(e, "entries")
}
