package hostcmd

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/host/worker"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func NewDoctor(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check this host and suggest fixes",
		Long: `Check this host and suggest fixes. Each check prints ok, info, warn or fail.
doctor reads the host's files, even if they are damaged, and changes nothing. It asks
the relay whether a peer was revoked, and tries a relay that the daemon cannot reach.
With --offline it makes no network requests.

The exit code is 5 when a check fails, for example when mail keeps failing for a
cause on this host or its relay. A peer that is only offline is not a failure.

--clear-clone is the only option that changes the host. Use it after you have restored
the home from a backup, removed a copy of it that was fetching its mail, or paired it
again after it lost its identity at the relay.`,
		Example: `  agentmbx doctor
  agentmbx doctor --json`,
	}
	h, asJSON := bindHome(cmd), cmdutil.JSONFlag(cmd)
	offline := cmd.Flags().Bool("offline", false, "do not contact the relay")
	clearClone := cmd.Flags().Bool("clear-clone", false, "first forget the evidence that another copy of this home is in use")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		o, err := h.hostOptions()
		if err == nil && *clearClone {
			err = h.withHost(cmd.Context(), nil, func(h *host.Host, _ string) error { return h.ClearClone(cmd.Context()) })
		}
		if err != nil {
			return err
		}
		diagnose := host.DoctorOnline
		if *offline {
			diagnose = host.Doctor
		}
		d := diagnose(cmd.Context(), o)
		if d.Host != "" { // the folder can be read
			d.Checks = append(d.Checks, checkWorkers(o.Home)...)
		}
		for i, c := range d.Checks {
			d.Checks[i].Text, d.Checks[i].Fix = e.Suggest(c.Text), e.Suggest(c.Fix)
		}
		r := cmdutil.Textf(d, "%s", display.Lines(d.String()))
		if !d.Healthy {
			r.FailWith(errkind.Unhealthy(errors.New("this host is unhealthy: see the checks marked fail")))
		}
		return r.Write(e, *asJSON)
	}
	return cmd
}

// checkWorkers returns a warning for each problem that a running worker reports.
func checkWorkers(home string) (checks []host.Check) {
	workers, err := worker.List(home, time.Now())
	if err != nil {
		return []host.Check{{Level: host.LevelInfo, Name: "workers", Text: "not checked: " + err.Error()}}
	}
	for _, w := range workers {
		for _, problem := range w.Problems() {
			checks = append(checks, host.Check{Level: host.LevelWarn, Name: "workers", Text: problem.Text, Fix: problem.Fix})
		}
	}
	return checks
}
