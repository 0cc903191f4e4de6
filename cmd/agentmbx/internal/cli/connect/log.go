package connect

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// logOp returns the kind of log entry that the value of --op selects.
func logOp(ctx context.Context, svc admin.API, op string) (string, error) {
	return cmdutil.Filter("--op", op, relay.LogOps(), func() (bool, error) {
		entries, err := svc.Log(ctx, admin.LogFilter{Op: input.Trim(op), Limit: 1})
		return len(entries) > 0 && entries[0].Op == op, classify.Admin(err)
	})
}

// NewLog returns "relay log". Scripts rely on its bare rows and its JSON array, and on a higher --limit.
func NewLog(e cmdutil.Streams) *cobra.Command {
	cmd, listing := newLog(e, "agentmbx relay log")
	listing.MaxLimit = admin.MaxLog
	cmdutil.Check(cmd, func([]string) error {
		showsTable := cmdutil.IsTerminal(e.Out) && !listing.JSON
		listing.Bare = !showsTable && !listing.JSONLines
		return nil
	})
	return cmd
}

// NewAdminLog returns "relay admin log", which prints for scripts as the other admin lists do.
func NewAdminLog(e cmdutil.Streams) *cobra.Command {
	cmd, _ := newLog(e, "agentmbx relay admin log")
	return cmd
}

// newLog returns the command that lists or follows the relay log. path is its name in the examples.
func newLog(e cmdutil.Streams, path string) (*cobra.Command, *cmdutil.Listing) {
	cmd := &cobra.Command{
		Use:   "log",
		Short: "List the relay log: who did what, and why",
		Long: `List the relay log, newest first: starts, crashes, problems, backups, restores, drills,
sweeps and admin actions. Each entry is summarised in one line; --json prints it in full.
The log keeps the last 1000 entries of each kind, and filters search all of them.
If a recovery has lost entries, the period is named on stderr, or in a page's "log_gaps".

The relay verifies the names of tokens, but not those of users. --host accepts a forgotten
host's name while the log has its forget entry. For actions on a whole account, use --text.

--follow prints the last entries oldest first, then new ones as they are written, also
across restarts of the relay. With --json it prints one object per line.

"relay log" and "relay admin log" differ only for scripts. In a pipe, the first omits the
heading and the IDs, and its --json is an array instead of a page.`,
		Example: fmt.Sprintf(`  %[1]s --since 12h
  %[1]s --since "yesterday 22:00" --until "today 06:00" --all
  %[1]s --actor token:deploy --host laptop
  %[1]s --op hold --json
  %[1]s --follow`, path),
	}
	listing := cmdutil.BindListing(cmd, "before")
	target, flags := Bind(cmd), cmd.Flags()
	var f admin.LogFilter
	ops := cmdutil.Suggest(relay.LogOps()...).Unparsed()
	ops.FlagVar(cmd, &f.Op, "op", "", "only entries of this `kind`, such as backup, hold or revoke")
	flags.StringVar(&f.Text, "text", "", "only entries whose kind or JSON contains this `text`")
	cmdutil.Word.FlagVar(cmd, &f.Actor, "actor", "", "only entries by this `name` or address; token:NAME matches only a verified token")
	cmdutil.Word.FlagVar(cmd, &f.Host, "host", "", "only entries about this `host`, under any of its names and keys")
	cmdutil.BindPeriod(cmd, "entries", &f.Since, &f.Until)
	follow := flags.BoolP("follow", "f", false, "print new entries until interrupted")
	cmd.MarkFlagsMutuallyExclusive("follow", "until")
	cmd.MarkFlagsMutuallyExclusive("follow", "before")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx := cmd.Context()
		f.Actor, f.Host = input.Trim(f.Actor), input.Trim(f.Host)
		emptyActor := flags.Changed("actor") && f.Actor == ""
		emptyHost := flags.Changed("host") && f.Host == ""
		if emptyActor || emptyHost {
			return errkind.Usage(errors.New("--actor or --host is empty: give it a value or omit it"))
		}
		if *follow {
			f.Limit = listing.Limit
			if listing.All {
				f.Limit = admin.MaxLog
			}
			return target.followLog(ctx, e, f, listing.JSON || listing.JSONLines)
		}
		return target.With(ctx, e, func(svc admin.API) (err error) {
			if f.Op, err = logOp(ctx, svc, f.Op); err != nil {
				return err
			}
			return printLog(ctx, e, svc, f, listing)
		})
	}
	return cmd, listing
}

func printLog(ctx context.Context, e cmdutil.Streams, svc admin.API, f admin.LogFilter, listing *cmdutil.Listing) error {
	gaps, err := admin.LogGaps(ctx, svc, f)
	if err != nil { // the entries may still be readable, and otherwise their error ends the command
		e.Advise("warning: " + cmdutil.Printable(err.Error()))
	}
	list := logList(ctx, svc, f, listing)
	printsPage := listing.JSON && !listing.Bare
	if printsPage && len(gaps) > 0 {
		encoded, err := json.MarshalIndent(gaps, "  ", "  ")
		if err != nil {
			return err
		}
		list.Extra = map[string]json.RawMessage{"log_gaps": encoded}
	}
	if err := cmdutil.PrintList(e, listing, list); err != nil || printsPage {
		return err
	}
	noteGaps(e, gaps)
	return nil
}

// noteGaps uses stderr, because scripts expect only entries on stdout.
func noteGaps(e cmdutil.Streams, gaps []restore.LogGap) {
	for _, line := range describe.LogGaps(gaps) {
		e.Advise(line)
	}
}

func logList(ctx context.Context, svc admin.API, f admin.LogFilter, listing *cmdutil.Listing) cmdutil.List[admin.LogEntry] {
	return cmdutil.List[admin.LogEntry]{
		One: "line", Many: "lines",
		Heading: "ID\tAT\tOP\tBY\tSUMMARY",
		Cells: func(l admin.LogEntry) []string {
			if listing.Bare {
				return logCells(l)
			}
			return append([]string{fmt.Sprint(l.ID)}, logCells(l)...)
		},
		Page: func(p admin.Paging) (admin.Page[admin.LogEntry], error) {
			return cmdutil.PageByID(p, func(l admin.LogEntry) int64 { return l.ID }, func(before int64, limit int) ([]admin.LogEntry, bool, error) {
				f.Before, f.Limit = before, limit
				return admin.LogPage(ctx, svc, f)
			})
		},
	}
}

// logCells returns the time, kind, actor and summary of an entry. The limits fit a remote
// actor and the cause of a failure.
func logCells(l admin.LogEntry) []string {
	by, text := l.Summary()
	return []string{cmdutil.TimeOrDash(l.At), shorten(l.Op, 24), shorten(cmp.Or(by, "-"), 80), shorten(text, 240)}
}

func shorten(text string, limit int) string {
	if cut := wire.TruncateUTF16(text, limit); cut != text {
		return cut + "…"
	}
	return text
}
