package evidencecmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/util/display"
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
  agentmbx evidence replay --since "yesterday 09:30" --yes`,
	}
	f := &cmdutil.ActionFlags{NoDryRun: true}
	cmd.Flags().BoolVar(&f.Yes, "yes", false, "do not ask for confirmation")
	var from time.Time
	cmdutil.BindPastTime(cmd, "since", "only events delivered since this `time` (UTC unless it has an offset) or age, such as 7d", &from)
	cmdutil.WarnOfFutureSince(cmd, &from)
	return onOutbox(e, cmd).Report(func(ctx context.Context, o outbox, _ []string) (*cmdutil.Result, error) {
		return runEvidenceReplay(ctx, e, o, f, from)
	})
}

func runEvidenceReplay(ctx context.Context, e cmdutil.Streams, o outbox, f *cmdutil.ActionFlags, since time.Time) (*cmdutil.Result, error) {
	c, err := o.Counts(ctx)
	if err != nil {
		return nil, err
	}
	which := display.Plural(c.ByState[evidence.Delivered], "delivered event")
	if !since.IsZero() {
		which = fmt.Sprintf("up to %s: those delivered since %s", which, cmdutil.TimeOrDash(since))
	}
	if err := f.Confirm(e, "replay "+which); err != nil {
		return nil, err
	}
	const batchSize = 1000         // keeps transactions short, as they block other writers
	now, replayed := time.Now(), 0 // a fixed cut-off excludes events delivered meanwhile
	for n := batchSize; n == batchSize; {
		if n, err = o.Replay(ctx, since, now, batchSize); err != nil {
			return nil, fmt.Errorf("replay failed after %s: %w", display.Plural(replayed, "event"), err)
		}
		replayed += n
	}
	return cmdutil.Lines(map[string]int{"replayed": replayed}, "replayed "+display.Plural(replayed, "event")), nil
}
