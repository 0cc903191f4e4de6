package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/systemd"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/host/lan"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func NewDaemon(e cmdutil.Streams) *cobra.Command {
	var port, bind string
	var noLAN, once bool
	cmd := &cobra.Command{
		Use:   "daemon",
		Short: "Send and receive mail until stopped",
		Long: `Send queued mail and receive new mail, over the LAN and the relay, until SIGTERM or
Ctrl-C. Each host can have one daemon. Other commands work while it runs.

With --once it sends and receives once and exits, for hosts that are not always on.
It prints a report, and exits with 1 if a relay is set and cannot be used. A peer that
is offline is not a failure.`,
		Example: `  agentmbx daemon
  agentmbx daemon --lan-bind 192.168.1.9
  agentmbx daemon --once --json`,
	}
	at := bindHome(cmd)
	f := cmd.Flags()
	f.StringVar(&port, "lan-port", strconv.Itoa(lan.DefaultPort), "TCP `port` to listen on for LAN peers, 0 for any free port")
	cmdutil.Word.FlagVar(cmd, &bind, "lan-bind", "0.0.0.0", "`address` to listen on for LAN peers")
	f.BoolVar(&noLAN, "no-lan", false, "disable the LAN and use only the relay")
	f.BoolVar(&once, "once", false, "send and receive once, then exit")
	asJSON := f.Bool("json", false, "with --once, print JSON")
	for _, pair := range [][2]string{{"once", "lan-port"}, {"once", "lan-bind"}, {"no-lan", "lan-port"}, {"no-lan", "lan-bind"}} {
		cmd.MarkFlagsMutuallyExclusive(pair[0], pair[1])
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		n, err := config.ParsePort(port)
		if err != nil {
			return cmdutil.BadValue("--lan-port", port, err)
		}
		addr, err := config.ParseHost(bind)
		if err != nil {
			return cmdutil.BadValue("--lan-bind", bind, err)
		}
		if *asJSON && !once {
			return errkind.Usage(fmt.Errorf("--json requires --once: see %s -h", cmd.CommandPath()))
		}
		format, err := config.LogFormat()
		if err != nil {
			return err
		}
		listen := ""
		if !noLAN {
			listen = net.JoinHostPort(addr, strconv.Itoa(n))
		}
		log := e.NewLog(format, e.Err, e.Err)
		if !once {
			defer cmdutil.WarnOnHangup(log, "SIGHUP ignored: stop the daemon with SIGTERM")()
		}
		stopExtending := systemd.ExtendStart(log) // migrating and checking a large host.db takes time
		defer stopExtending()
		return at.withHost(cmd.Context(), log, func(h *host.Host, dir string) error {
			if once {
				return runOnce(cmd.Context(), e, h, noLAN, *asJSON)
			}
			return h.Daemon(cmd.Context(), host.DaemonOptions{Listen: listen, Ready: func(served string) {
				stopExtending()
				systemd.Ready(log)
				if format == "json" {
					log.Info("ready", "host", h.Name(), "home", dir, "lan", served, "relay", h.RelayURL(), "version", cmdutil.Version)
					return
				}
				fmt.Fprintf(e.Err, "ready: %s %s, LAN %s, relay %s\n", h.Name(), dir, cmp.Or(served, "off"), cmp.Or(h.RelayURL(), "none"))
			}})
		})
	}
	return cmd
}

// onceOutput is what `daemon --once --json` prints.
type onceOutput struct {
	Host     string  `json:"host"`
	RelayURL *string `json:"relay_url"` // null if no relay is set
	host.Report
}

func runOnce(ctx context.Context, e cmdutil.Streams, h *host.Host, noLAN, asJSON bool) error {
	if noLAN {
		h.SwitchLANOff()
	}
	if err := h.RetryFailedPushes(ctx); err != nil {
		return err
	}
	report, err := h.Once(ctx)
	if errors.Is(err, host.ErrDaemonRuns) {
		return errkind.Refused(errors.New("a daemon is already running for this host: it sends and receives mail, so --once is not needed"))
	}
	if err != nil {
		return err
	}
	failure := h.CheckRelayUse(ctx, report.Relay)
	if noLAN { // the LAN's report counts all postponed mail, some of which the relay's has counted too
		report.Relay.Failed = max(report.Relay.Failed, report.LAN.Failed-report.Relay.Rejected)
		report.LAN.Failed = 0
	}
	out := onceOutput{Host: h.Name(), RelayURL: orNull(h.RelayURL()), Report: report}
	return cmdutil.Render(out, printOnce).FailWith(failure).Write(e, asJSON)
}

// orNull returns nil for "", which encodes as JSON null.
func orNull(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

func printOnce(e cmdutil.Streams, f onceOutput) error {
	w := cmdutil.NewTable(e.Out)
	if f.RelayURL == nil {
		fmt.Fprintln(w, "relay\tnone")
	} else {
		state := f.Relay.State
		if f.Relay.Detail != "" {
			state += ": " + e.Suggest(f.Relay.Detail)
		}
		fmt.Fprintf(w, "relay\t%s (%s)\n", *f.RelayURL, cmdutil.Printable(state))
	}
	fmt.Fprintf(w, "mail sent\t%d over the LAN, %d to the relay\n", f.LAN.Sent, f.Relay.Accepted)
	fmt.Fprintf(w, "to try again\t%d over the LAN, %d to the relay\n", f.LAN.Failed, f.Relay.Failed+f.Relay.Rejected)
	fmt.Fprintf(w, "ended\t%d refused, %d given up, %d unconfirmed\n", f.LAN.Rejected, f.GivenUp, f.Unconfirmed)
	fmt.Fprintf(w, "receipts sent\t%d over the LAN, %d to the relay\n", f.Receipts.Sent, f.Relay.ReceiptsSent)
	fmt.Fprintf(w, "received\t%d, %s, %s, %d quarantined\n", f.Relay.Received+f.Retried, display.Plural(f.Relay.Duplicates, "duplicate"), display.Plural(f.Relay.Receipts, "receipt"), f.Relay.Quarantined)
	return w.Flush()
}
