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
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// benchFlags are the flags of the bench command.
type benchFlags struct {
	load.Config
	json         bool
	allowLimited bool
}

func NewBench(e cmdutil.Streams) *cobra.Command {
	var f benchFlags
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Load-test a relay and verify every response",
		Long: `Load-test a relay. The command enrols temporary hosts: senders push sealed mail,
and targets pull and acknowledge it. It verifies the signature of every accept,
and checks that every item arrives exactly once, unchanged and in order.

A load test can take a relay down, so the relay must be on this machine unless
you pass --yes-i-run-this-relay. Before sending, the command lists the relay
limits that you need to raise. If a limit rejects anything, the verdict is
"limited".

The test hosts remain enrolled; the report shows how to list them. The exit code
is 5 if anything was lost, duplicated, forged or rejected, or if the test was
limited.`,
		Example: `  agentmbx bench
  agentmbx bench --senders 16 --targets 16 --size 840 --duration 60s --warmup 5s
  agentmbx bench --rate 500 --batch 10 --duration 30s --json`,
	}
	flags := cmd.Flags()
	cmdutil.Word.FlagVar(cmd, &f.URL, "url", load.DefaultURL, "the relay's `URL`")
	flags.IntVar(&f.Senders, "senders", 4, "number of hosts that push, one request at a time each")
	flags.IntVar(&f.Targets, "targets", 4, "number of hosts that pull and acknowledge")
	cmdutil.SizeFlag(cmd, &f.Size, "size", 840, "`bytes` of text per item; 840 makes a sealed item of about 3 KiB")
	flags.DurationVar(&f.Duration, "duration", 10*time.Second, "how long to push, after the warm-up: 1s to 24h")
	flags.DurationVar(&f.Warmup, "warmup", 0, "length of an initial load that is verified but not measured")
	flags.Int64Var(&f.Items, "items", 0, "total items to push; there is no time limit unless you set --duration")
	flags.IntVar(&f.Batch, "batch", 1, "items per push")
	flags.Float64Var(&f.Rate, "rate", 0, "total `items` per second, on a fixed schedule; latency counts from when a push was due (default: push after each response)")
	flags.IntVar(&f.Backlog, "backlog", 0, "maximum unacknowledged items per target (default 1000, or the relay's quota if lower)")
	flags.BoolVar(&f.allowLimited, "allow-limited", false, "exit with 0 even if the relay's limits rejected part of the load")
	flags.BoolVar(&f.ProxyRetries, "proxy-retries", false, "allow for a load balancer that resends a request when a replica fails")
	flags.BoolVar(&f.Remote, "yes-i-run-this-relay", false, "allow a relay on another machine; confirms that you operate it and accept that it may go down")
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
	line := newBenchDisplay(e.Err)
	f.Say, f.Show, f.Interval = line.printLine, line.showProgress, line.interval
	p, err := load.Run(ctx, f.Config)
	line.finish()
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
		return errors.New("interrupted: the report is partial")
	}
	return errkind.Unhealthy(errors.New(p.Headline))
}

// benchError assigns an exit code to an error from load.Run. If no relay is running,
// it adds the command that starts one.
func benchError(c load.Config, err error) error {
	var none *load.NoRelayError
	switch {
	case errors.As(err, new(*load.ConfigError)):
		return errkind.Usage(err)
	case errors.As(err, new(*load.RefusedError)):
		return errkind.Refused(err)
	case errors.As(err, &none) && !c.Remote:
		return fmt.Errorf("%w: start one for this load with: %s", err, benchServeCommand(none))
	}
	return err
}

// benchServeCommand returns a command line that starts a relay for the load test.
func benchServeCommand(e *load.NoRelayError) string {
	line := strings.Join(e.Settings, " ") + " agentmbx relay serve --store-dir ./bench-store"
	if u, err := url.Parse(e.URL); err == nil && e.URL != load.DefaultURL {
		line += " --port " + cmp.Or(u.Port(), "80")
		if u.Path != "" {
			line += " --public-url " + e.URL
		}
	}
	return line
}
