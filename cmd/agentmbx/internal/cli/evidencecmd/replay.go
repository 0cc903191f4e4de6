package evidencecmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/evidence"
)

func newEvidenceReplay(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "replay",
		Short: "Rebuild a sink by resending delivered events",
		Long: `Rebuild a lost or outdated sink from the delivered events that "evidence prune" has not
removed. They become pending, and a relay projects them before new events. The sink
shows each event once. An event becomes poison if its session has since been deleted
or has a new version.`,
		Example: `  agentmbx evidence replay --file evidence.db
  agentmbx evidence replay --since 2026-12-01T09:30:00Z --yes`,
	}
	at := bindOutbox(cmd)
	f := &cmdutil.ActionFlags{Untried: true}
	since := cmd.Flags().String("since", "", "only events delivered since this `time` (UTC unless it has an offset) or age, such as 7d")
	cmd.Flags().BoolVar(&f.Yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&f.JSON, "json", false, "print JSON")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		from, err := cmdutil.PastTime("--since", *since, time.Now())
		if err != nil {
			return err
		}
		return at.withOutbox(cmd.Context(), func(_ config.EvidenceSettings, o outbox) error {
			return runEvidenceReplay(cmd.Context(), e, o, f, from)
		})
	}
	return cmd
}

func runEvidenceReplay(ctx context.Context, e cmdutil.Streams, o outbox, f *cmdutil.ActionFlags, since time.Time) error {
	c, err := o.Counts(ctx)
	if err != nil {
		return err
	}
	which := display.Plural(c.ByState[evidence.Delivered], "delivered event")
	if !since.IsZero() {
		which = fmt.Sprintf("up to %s: those delivered since %s", which, cmdutil.TimeOr(since))
	}
	fmt.Fprintf(e.Err, "replay %s\n", which)
	if err := f.Agreed(e); err != nil {
		return err
	}
	const atOnce = 1000            // a transaction that others wait for
	now, replayed := time.Now(), 0 // one time for all: what a relay delivers meanwhile stays
	for n := atOnce; n == atOnce; {
		if n, err = o.Replay(ctx, since, now, atOnce); err != nil {
			return fmt.Errorf("replay failed after %s: %w", display.Plural(replayed, "event"), err)
		}
		replayed += n
	}
	if f.JSON {
		return cmdutil.PrintJSON(e.Out, map[string]int{"replayed": replayed})
	}
	_, err = fmt.Fprintf(e.Out, "replayed %s\n", display.Plural(replayed, "event"))
	return err
}
