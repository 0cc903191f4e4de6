package hostcmd

import (
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const quarantinedItem = "an item in quarantine: see agentmbx relay quarantine"

func NewQuarantine(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "quarantine",
		Short: "Manage items from the relay that this host could not accept",
		Long: `List, retry or discard items from the relay that this host could not accept. They are
never deleted automatically. Items from a host that was not paired are retried
automatically once you pair with it.`,
		Example: `  agentmbx relay quarantine
  agentmbx relay quarantine show 3
  agentmbx relay quarantine retry 3`,
	}, newQuarantineList(e), newQuarantineShow(e), newQuarantineRetry(e), newQuarantineDiscard(e))
	listQuarantine(e, cmd)
	return cmd
}

func newQuarantineList(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List quarantined items, oldest first",
		Example: `  agentmbx relay quarantine list --after 20 --json`,
	}
	listQuarantine(e, cmd)
	return cmd
}

// quarantinePage is what `relay quarantine --json` prints.
type quarantinePage struct {
	Items []host.Quarantined `json:"items"`
	More  bool               `json:"more"` // ask again with --after the last id
}

// listQuarantine makes cmd list it.
func listQuarantine(e cmdutil.Streams, cmd *cobra.Command) {
	at := bindHome(cmd)
	after := cmd.Flags().Int64("after", 0, "start after the item with this `number`")
	limit := cmd.Flags().Int("limit", 50, "maximum number of items to list")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := cmdutil.LimitFlag(*limit); err != nil {
			return err
		}
		return at.with(cmd.Context(), func(here *host.Host) error {
			items, err := here.Quarantine(cmd.Context(), *after, *limit+1)
			if err != nil {
				return err
			}
			page := quarantinePage{items[:min(len(items), *limit)], len(items) > *limit}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, page)
			}
			return printQuarantine(e, page)
		})
	}
}

func printQuarantine(e cmdutil.Streams, page quarantinePage) error {
	if len(page.Items) == 0 {
		_, err := fmt.Fprintln(e.Err, "nothing is in quarantine")
		return err
	}
	w := cmdutil.NewTable(e.Out)
	fmt.Fprintln(w, "NUMBER\tSINCE\tKIND\tCLAIMS TO BE FROM\tREASON")
	for _, q := range page.Items {
		fmt.Fprintf(w, "%d\t%s\t%s\t%s\t%s\n", q.ID, wire.FormatTime(q.At), cmdutil.Printable(q.Kind), cmdutil.Printable(q.Claims), cmdutil.Printable(q.Reason))
	}
	if err := w.Flush(); err != nil || !page.More {
		return err
	}
	_, err := fmt.Fprintf(e.Err, "more items: continue with --after %d\n", page.Items[len(page.Items)-1].ID)
	return err
}

func newQuarantineShow(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show ID",
		Short: "Show a quarantined item and its raw content",
		Example: `  agentmbx relay quarantine show 3
  agentmbx relay quarantine show 3 --raw > item.json`,
		Args: cmdutil.NArgs(1, 1, "the number of an item"),
	}
	at := bindHome(cmd)
	raw := cmd.Flags().Bool("raw", false, "write only the item's bytes, exactly as received")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.MarkFlagsMutuallyExclusive("raw", "json")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ids, err := cmdutil.ParseIDs(args, quarantinedItem)
		if err != nil {
			return err
		}
		return at.with(cmd.Context(), func(here *host.Host) error {
			q, err := here.Quarantined(cmd.Context(), ids[0])
			if err != nil {
				return err
			}
			if *raw {
				_, err := e.Out.Write(q.Wire)
				return err
			}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, q)
			}
			w := cmdutil.NewTable(e.Out)
			for _, line := range [][2]string{
				{"number", strconv.FormatInt(q.ID, 10)}, {"since", wire.FormatTime(q.At)}, {"reason", q.Reason},
				{"kind", q.Kind}, {"item", q.ItemID}, {"claims from", q.Claims}, {"pushed by", q.Sender},
				{"relay", q.Relay}, {"epoch", q.Epoch}, {"seq", strconv.FormatInt(q.Seq, 10)},
				{"wire", base64.StdEncoding.EncodeToString(q.Wire)},
			} {
				fmt.Fprintf(w, "%s\t%s\n", line[0], cmdutil.Printable(line[1]))
			}
			return w.Flush()
		})
	}
	return cmd
}

// retryFacts is what `relay quarantine retry --json` prints.
type retryFacts struct {
	ID     int64  `json:"id"`
	Result string `json:"result"`
	Gone   bool   `json:"released"` // from quarantine
}

func newQuarantineRetry(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "retry ID",
		Short: "Try again to accept a quarantined item",
		Long: `Check a quarantined item again. If it passes, it is delivered and leaves quarantine.
Otherwise it stays, its reason is updated, and the exit code is 1.`,
		Example: `  agentmbx relay quarantine retry 3`,
		Args:    cmdutil.NArgs(1, 1, "the number of an item"),
	}
	at := bindHome(cmd)
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ids, err := cmdutil.ParseIDs(args, quarantinedItem)
		if err != nil {
			return err
		}
		return at.with(cmd.Context(), func(here *host.Host) error {
			result, err := here.RetryQuarantined(cmd.Context(), ids[0])
			if err != nil {
				return err
			}
			f := retryFacts{ids[0], result, !strings.HasPrefix(result, "rejected:")}
			if *asJSON {
				err = cmdutil.PrintJSON(e.Out, f)
			} else if f.Gone {
				_, err = fmt.Fprintf(e.Out, "%d  %s\n", f.ID, result)
			}
			if err == nil && !f.Gone {
				err = fmt.Errorf("item %d stays in quarantine: %s", f.ID, result)
			}
			return err
		})
	}
	return cmd
}

// discardedFacts is what `relay quarantine discard --json` prints.
type discardedFacts struct {
	Discarded []int64 `json:"discarded"`
}

func newQuarantineDiscard(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "discard ID...",
		Short:   "Delete quarantined items permanently",
		Example: `  agentmbx relay quarantine discard 3 4`,
		Args:    cmdutil.NArgs(1, -1, "the number of an item"),
	}
	at := bindHome(cmd)
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ids, err := cmdutil.ParseIDs(args, quarantinedItem)
		if err != nil {
			return err
		}
		return at.with(cmd.Context(), func(here *host.Host) error {
			for _, id := range ids { // all of them, or none
				if _, err := here.Quarantined(cmd.Context(), id); err != nil {
					return err
				}
			}
			for _, id := range ids {
				if err := here.DiscardQuarantined(cmd.Context(), id); err != nil {
					return err
				}
			}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, discardedFacts{ids})
			}
			_, err := fmt.Fprintf(e.Out, "discarded %s\n", strings.Join(args, ", "))
			return err
		})
	}
	return cmd
}
