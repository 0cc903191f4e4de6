package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

func newAdminQueues(e cmdutil.Streams) *cobra.Command {
	list := listQueues(e, &cobra.Command{
		Use:     "list",
		Short:   "List non-empty queues, fullest first",
		Example: `  agentmbx relay admin queues list --sender desktop --json`,
	})
	return listQueues(e, cmdutil.NewGroup(&cobra.Command{
		Use:   "queues",
		Short: "List non-empty queues, fullest first",
		Long: `List non-empty queues with their items, bytes and held items. OLDEST is when the relay
accepted the item that the host will pull next. A released item joins the end of its
queue, so it may be older than that.` + fittedHelp,
		Example: `  agentmbx relay admin queues --store-dir ./data
  agentmbx relay admin queues --sort oldest --limit 10
  agentmbx relay admin queues show laptop`,
	}, list, newAdminQueuesShow(e)))
}

func listQueues(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	var f admin.QueueFilter
	var sender string
	orders := cmdutil.Choice(string(store.ByDepth), string(store.ByOldest), string(store.ByBytes))
	orders.FlagVar(cmd, (*string)(&f.Sort), "sort", string(store.ByDepth), "sort `order`: depth (most items), oldest, or bytes (most MiB; omits queues below 1 MiB)")
	cmd.Flags().StringVar(&f.Text, "text", "", "only queues whose host name, fingerprint or account contains this `text`")
	cmdutil.Word.FlagVar(cmd, &sender, "sender", "", "only queues with mail from this `host`, sorted by key")
	cmd.MarkFlagsMutuallyExclusive("sort", "sender")
	return onRelay(e, cmd).List("after", func(ctx context.Context, svc admin.API, _ []string) (_ cmdutil.Pager, err error) {
		if f.Sender, err = findKey(ctx, e, svc, sender); err != nil {
			return nil, err
		}
		return cmdutil.List[admin.Queue]{
			One: "queue", Many: "queues", Columns: queueColumns(e.Out),
			Page: func(p admin.Paging) (admin.Page[admin.Queue], error) {
				f.Paging = p
				return svc.Queues(ctx, f)
			},
		}, nil
	})
}

func queueColumns(out io.Writer) cmdutil.Columns[admin.Queue] {
	d := cmdutil.Describer()
	presence := func(q admin.Queue) string { return presenceCell(out, q.Presence) }
	return cmdutil.Columns[admin.Queue]{
		{Title: "HOST", Min: cmdutil.NameWidth, Cell: func(q admin.Queue) string { return cmp.Or(q.Target.Name, "-") }},
		{Title: "FINGERPRINT", Cell: func(q admin.Queue) string { return q.Target.Fingerprint }},
		{Title: "STATE", Cell: func(q admin.Queue) string { return d.Queue(q).Value("state") }},
		{Title: "PRESENCE", Only: cmdutil.Terminal, Cell: presence},
		{Title: "ITEMS", Cell: func(q admin.Queue) string { return fmt.Sprint(q.Items) }},
		{Title: "BYTES", Drop: 3, Cell: func(q admin.Queue) string { return display.Size(q.Bytes) }},
		{Title: "HELD", Drop: 2, Cell: func(q admin.Queue) string { return fmt.Sprint(q.HeldItems) }},
		{Title: "OLDEST", Drop: 1, Cell: func(q admin.Queue) string { return cmdutil.AgeOnTerminal(out, q.Oldest, d.Time) }},
		{Title: "ACCOUNT", Min: accountWidth, Drop: 4, Cell: func(q admin.Queue) string { return cmp.Or(q.Account, "-") }},
		{Title: "PRESENCE", Only: cmdutil.Pipe, Cell: presence},
	}
}

// queueOutput is what `relay admin queues show --json` prints.
type queueOutput struct {
	Queue   admin.Queue   `json:"queue"`
	Senders []admin.Share `json:"senders"`
	Next    string        `json:"next,omitempty"` // set if there are more senders
}

func newAdminQueuesShow(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show HOST",
		Short: "Show one queue and its senders",
		Example: `  agentmbx relay admin queues show laptop
  agentmbx relay admin queues show 1f3a-09bc-77d0-e214 --json`,
		Args: cmdutil.NArgs(1, 1, "the name, fingerprint or key of a host"),
	}
	limit := cmdutil.LimitFlag(cmd, 50, "maximum `number` of senders to list")
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		q, err := findQueue(ctx, e, svc, args[0])
		if err != nil {
			return nil, err
		}
		f := queueOutput{Queue: q, Senders: []admin.Share{}}
		for cursors := (cmdutil.Cursors{}); len(f.Senders) < *limit; {
			page, err := svc.Shares(ctx, admin.ShareFilter{Paging: admin.Paging{After: f.Next, Limit: *limit - len(f.Senders)}, Target: q.Target.Key})
			loopErr := cursors.Follow(f.Next, page.Next)
			if err := cmp.Or(err, loopErr); err != nil {
				return nil, err
			}
			f.Senders, f.Next = append(f.Senders, page.Items...), page.Next
			if f.Next == "" {
				break
			}
		}
		return cmdutil.Render(f, printQueue), nil
	})
}

// findQueue returns a host's queue, even if it is empty.
func findQueue(ctx context.Context, e cmdutil.Streams, svc admin.API, text string) (q admin.Queue, err error) {
	key, err := findKey(ctx, e, svc, text)
	if err != nil {
		return q, err
	}
	page, err := svc.Queues(ctx, admin.QueueFilter{Paging: admin.Paging{Limit: 1}, Target: key})
	if err != nil {
		return q, err
	}
	if len(page.Items) > 0 {
		return page.Items[0], nil
	}
	h, err := svc.Enrolment(ctx, key)
	return admin.Queue{Target: h.Host, Live: h.RevokedAt.IsZero(), Account: h.Account}, err
}

func printQueue(e cmdutil.Streams, f queueOutput) error {
	err := cmdutil.PrintFacts(e.Out, cmdutil.Describer().Queue(f.Queue))
	if err != nil || len(f.Senders) == 0 {
		return err
	}
	err = cmdutil.PrintTable(e.Out, "\nSENDER\tFINGERPRINT\tITEMS\tBYTES", f.Senders, func(s admin.Share) []string {
		return []string{cmp.Or(s.Sender.Name, "-"), s.Sender.Fingerprint, fmt.Sprint(s.Items), display.Size(s.Bytes)}
	})
	if err != nil || f.Next == "" {
		return err
	}
	_, err = fmt.Fprintf(e.Err, "showing the first %s; raise --limit for more\n", display.Plural(len(f.Senders), "sender"))
	return err
}
