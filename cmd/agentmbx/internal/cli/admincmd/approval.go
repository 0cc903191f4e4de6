package admincmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func newEnrolmentsPending(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "pending",
		Short: "List the hosts that are waiting for approval",
		Long: `List the hosts that are waiting for approval, oldest first. A host leaves the list
24 hours after its last request. Anyone can claim any name, so compare the fingerprint
with the one that "agentmbx doctor" shows on the host.

--state lists the keys that you rejected, or that you approved and that have not
enrolled yet. "unreviewed" lists the hosts that enrolled while approval was not
required. They are served: approve or revoke each.`,
		Example: `  agentmbx relay admin hosts pending --store-dir ./data
  agentmbx relay admin hosts pending --state rejected --json`,
	}
	var f admin.JoinFilter
	states := cmdutil.Choice("pending", "approved", "rejected", "unreviewed")
	states.FlagVar(cmd, &f.State, "state", relay.StatePending, "only hosts in this `state`: pending, approved, rejected or unreviewed")
	cmd.Flags().StringVar(&f.Text, "text", "", "only hosts whose name, fingerprint or address contains this `text`")
	return onRelay(e, cmd).List("after", func(ctx context.Context, svc admin.API, _ []string) (cmdutil.Pager, error) {
		list := cmdutil.List[relay.JoinRequest]{
			One: f.State + " host", Many: f.State + " hosts",
			Heading: "HOST\tFINGERPRINT\tDECIDED\tBY\tREASON",
			Cells: func(j relay.JoinRequest) []string {
				return []string{cmp.Or(j.Name, "-"), j.Fingerprint, cmdutil.TimeOrDash(j.Since), j.Actor, cmp.Or(j.Reason, "-")}
			},
			Page: func(p admin.Paging) (admin.Page[relay.JoinRequest], error) {
				f.Paging = p
				return svc.JoinRequests(ctx, f)
			},
		}
		if f.State == relay.StatePending {
			list.Heading, list.Cells = "HOST\tFINGERPRINT\tADDRESS\tWAITING\tLAST SEEN\tNOTE", pendingCells
			warnUnlessApproval(ctx, e, svc)
		} else if f.State == relay.StateUnreviewed {
			list.Heading = "HOST\tFINGERPRINT\tENROLLED\tKEPT BY\tREASON"
		}
		return list, nil
	})
}

func pendingCells(j relay.JoinRequest) []string {
	note := "-"
	if j.NameInUse {
		note = "name in use"
	}
	age := func(t time.Time) string { return display.Approx(max(time.Since(t), 0)) }
	return []string{j.Name, j.Fingerprint, cmp.Or(j.Address, "-"), age(j.Since), age(j.LastSeen) + " ago", note}
}

const decisionStdinHelp = `

With -, hosts are read from stdin: one per line, or the output of "hosts pending"
with --json. If one of them is unknown, nothing is changed.`

func newEnrolmentsApprove(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "approve HOST...",
		Short: "Allow hosts to enrol",
		Long: `Allow hosts to enrol at their next attempt. HOST is the fingerprint or the name of a pending
host; a name is refused if another host has or had it. To approve a host in advance, give
its key: host_pubkey in "agentmbx doctor --json" on that host.

An approval covers the name that is shown. A host that asks for another name, before or
after it enrols, is pending again.

Approval undoes a rejection, but not a block or a revocation. It also ends the review
of a host that enrolled without approval.` + decisionStdinHelp,
		Example: `  agentmbx relay admin hosts approve 1f3a-09bc-77d0-e214 --reason "Ann's laptop"
  agentmbx relay admin hosts approve GRSk+RixrMyVG2FtIphVfZFE9hSj/TODWe1qALH5PK8= --yes`,
	}
	return bindDecision(e, cmd, "approve", relay.StateApproved)
}

func newEnrolmentsReject(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "reject HOST...",
		Short: "Reject hosts that have not enrolled",
		Long: `Reject hosts until you approve them. They leave the pending list, and an invite does
not let them in. HOST is the fingerprint or the name of a pending host, or any key.
The reason is logged and is not sent to the host. For an enrolled host, use block or
revoke.` + decisionStdinHelp,
		Example: `  agentmbx relay admin hosts reject 1f3a-09bc-77d0-e214 --reason "not ours" --yes`,
	}
	return bindDecision(e, cmd, "reject", relay.StateRejected)
}

// bindDecision makes cmd approve or reject its arguments.
func bindDecision(e cmdutil.Streams, cmd *cobra.Command, verb, state string) *cobra.Command {
	cmd.Args = cmdutil.NArgs(1, -1, "the fingerprint, name or key of a host")
	f := cmdutil.BindAction(cmd, state == relay.StateRejected)
	piped := bindPipedHosts(e, cmd)
	run := func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		warnUnlessApproval(ctx, e, svc)
		names := map[wire.PublicKey]string{}
		if piped.hosts != nil {
			args, names = piped.hosts, piped.names
		}
		a := admin.ApprovalAction{Action: f.Action(), Names: names, DryRun: true}
		for _, arg := range args {
			a.Hosts = append(a.Hosts, input.Trim(arg))
		}
		r, err := workflow.Decide(ctx, svc, state, a)
		if err == nil && !f.DryRun {
			// Act on the keys and names that were shown: the pending list may change meanwhile.
			a.Hosts, a.DryRun = nil, false
			for _, h := range r.Hosts {
				a.Hosts = append(a.Hosts, h.Key.String())
				names[h.Key] = h.Name
				fmt.Fprintf(e.Err, "%s %s%s\n", verb, applicantLabel(h), f.ReasonSuffix())
			}
			if err := f.Ask(e); err != nil {
				return nil, err
			}
			r, err = workflow.Decide(ctx, svc, state, a)
		}
		var lines []string
		for _, h := range r.Hosts {
			text := f.Would(state, verb) + " " + applicantLabel(h)
			if !h.Changed {
				text = applicantLabel(h) + " is already " + h.State
			}
			lines = append(lines, text)
		}
		return cmdutil.Lines(r, lines...), err
	}
	if state == relay.StateRejected {
		run = awaitingBucket(e, f, run)
	}
	return onRelay(e, cmd).Action(f, run)
}

func applicantLabel(h relay.Decision) string {
	return cmdutil.Printable(describe.HostLabel(admin.Host{Name: h.Name, Fingerprint: h.Fingerprint}))
}

// warnUnlessApproval warns if a running relay does not require approval. The authority
// of a stopped relay is unknown. If the status fails, the command's own call reports why.
func warnUnlessApproval(ctx context.Context, e cmdutil.Streams, svc admin.API) {
	if !connect.Running(svc) {
		return
	}
	if st, err := svc.Status(ctx); err == nil && st.Enrolment != relay.EnrolByApproval {
		fmt.Fprintln(e.Err, "warning: this relay does not require approval: set MBX_RELAY_AUTHORITY=approval and restart it")
	}
}
