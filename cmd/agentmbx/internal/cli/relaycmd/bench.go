package relaycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/load"
)

// benchFlags are what a load is asked for with.
type benchFlags struct {
	load.Config
	json         bool
	allowLimited bool
}

func NewBench(e cmdutil.Streams) *cobra.Command {
	var f benchFlags
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Drive a relay with real mail, verify all it answers, and measure",
		Long: `Drive a relay from outside, as hosts do, and measure it. Hosts with keys of their
own are made and enrolled; senders push sealed mail, targets pull and acknowledge
it. Every accept is verified with the relay's key, and every item has to come
exactly once, byte for byte and in order.

Only a relay on this machine is driven, unless --yes-i-run-this-relay is said: a
load can take a relay down. It has to let the load through: which of its limits to
lift is said before anything is sent, and a run in which a limit refused something
is reported as limited.

The hosts stay enrolled, since a host cannot take that back; the report has their
names. The exit code is 5 when something was lost, duplicated, forged or refused,
or when the run was limited.`,
		Example: `  agentmbx bench
  agentmbx bench --senders 16 --targets 16 --size 840 --duration 60s --warmup 5s
  agentmbx bench --rate 500 --batch 10 --duration 30s --json`,
	}
	flags := cmd.Flags()
	flags.StringVar(&f.URL, "url", load.DefaultURL, "the relay's `URL`")
	flags.IntVar(&f.Senders, "senders", 4, "hosts that push, each one push at a time")
	flags.IntVar(&f.Targets, "targets", 4, "hosts that pull and acknowledge")
	flags.IntVar(&f.Size, "size", 840, "`bytes` of a body, before it is sealed; 840 make an item of 3 KiB")
	flags.DurationVar(&f.Duration, "duration", 10*time.Second, "how long to push, after the warm-up: 1s to 24h")
	flags.DurationVar(&f.Warmup, "warmup", 0, "load before it, verified but not measured")
	flags.Int64Var(&f.Items, "items", 0, "push so many items in all; without --duration, however long it takes")
	flags.IntVar(&f.Batch, "batch", 1, "items in a push")
	flags.Float64Var(&f.Rate, "rate", 0, "`items` a second in all, whatever the answers; latency counts from when a push was due (default: each push follows the one before)")
	flags.IntVar(&f.Backlog, "backlog", 0, "items under way to one target at most (default 1000, or as many as the relay's limits let wait)")
	flags.BoolVar(&f.allowLimited, "allow-limited", false, "a run that the relay's limits slowed is no failure")
	flags.BoolVar(&f.Remote, "yes-i-run-this-relay", false, "the relay may be on another machine: you run it, and it may go down")
	flags.BoolVar(&f.json, "json", false, "print JSON")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if f.Items != 0 && !cmd.Flags().Changed("duration") {
			f.Duration = 0
		}
		return runBench(cmd.Context(), e, f)
	}
	return cmd
}

func runBench(ctx context.Context, e cmdutil.Streams, f benchFlags) error {
	line := newBenchLine(e.Err)
	f.Say, f.Show, f.Interval = line.say, line.show, line.every
	p, err := load.Run(ctx, f.Config)
	line.end()
	if err != nil {
		return benchError(f.Config, err)
	}
	if f.json {
		err = cmdutil.PrintJSON(e.Out, p)
	} else {
		err = printBench(e.Out, p)
	}
	switch {
	case err != nil:
		return err
	case p.OK(), p.Verdict == load.VerdictLimited && f.allowLimited:
		return nil
	case p.Verdict == load.VerdictInterrupted:
		return errors.New("interrupted before its time; the report is of what was done")
	}
	return cmdutil.Unhealthy(errors.New(p.Headline))
}

// benchError gives what kept a load from beginning its exit code, and says how to
// get a relay where there is none.
func benchError(c load.Config, err error) error {
	var asked *load.AskError
	var refusal *load.RefusedError
	var none *load.NoRelayError
	switch {
	case errors.As(err, &asked):
		return cmdutil.Usage(err)
	case errors.As(err, &refusal):
		return cmdutil.Refused(err)
	case errors.As(err, &none) && !c.Remote:
		return fmt.Errorf("%w: start one that lets this load through: %s", err, benchServe(none))
	}
	return err
}

// benchServe is a command line that starts a relay for a load.
func benchServe(e *load.NoRelayError) string {
	line := strings.Join(e.Settings, " ") + " agentmbx relay serve --store-dir ./bench-store"
	if u, err := url.Parse(e.URL); err == nil && e.URL != load.DefaultURL {
		line += " --port " + cmp.Or(u.Port(), "80")
		if u.Path != "" {
			line += " --public-url " + e.URL
		}
	}
	return line
}
