package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// leaveOutput is what `leave --json` prints.
type leaveOutput struct {
	host.Departure
	Remaining []string `json:"remaining"` // the steps that are left to the owner
	DryRun    bool     `json:"dry_run,omitempty"`
}

func NewLeave(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "leave",
		Short: "Notify all peers and stop using this host",
		Long: `Retire this host: fetch its mail from the relay, send its receipts, notify its peers, remove
them, and end its enrolment, which frees its name. The peers remove this host when their daemons
next run. If a peer does not support that, its owner gets a message that asks for the removal.
Without --force, the command first waits up to 20 seconds for a pairing that is not confirmed yet.

The plan counts the mail that is abandoned, and the sent mail that only the relay has.
No file is deleted, and you can still read the mail that is here. The command lists what
is left for you to stop and delete. It exits with 1 if the relay has held mail for this host,
or if the request to end the enrolment fails. Keep the folder then, and run it again.`,
		Example: `  agentmbx leave --dry-run
  agentmbx leave --yes`,
	}
	home, asJSON, f := bindHome(cmd), cmdutil.JSONFlag(cmd), cmdutil.BindConfirmation(cmd)
	force := cmd.Flags().Bool("force", false, "leave even if the relay cannot be used to notify the peers")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx := cmd.Context()
		return home.withHost(ctx, e.NewLog("text", e.Err, e.Err), func(h *host.Host, dir string) error {
			plan, errPlan := h.PlanLeave(ctx)
			steps, errSteps := stepsAfterLeaving(ctx, h, dir)
			if err := errors.Join(errPlan, errSteps); err != nil {
				return err
			}
			out := leaveOutput{plan, steps, f.DryRun}
			if !f.DryRun && !f.Yes {
				if err := errors.Join(cmdutil.PrintLines(e.Err, e.SuggestAll(describeDeparture("leave", plan))...), f.Ask(e)); err != nil {
					return err
				}
			}
			if !f.DryRun {
				var err error
				if out.Departure, err = leave(ctx, e, h, *force); err != nil {
					return err
				}
			}
			out.Remaining = append(stepsAtRelay(out.Departure, h.Key().Fingerprint()), steps...)
			lines := append(describeDeparture(f.Would("left", "leave"), out.Departure), "to finish:")
			for _, step := range out.Remaining {
				lines = append(lines, "  "+step)
			}
			return cmdutil.Advice(out, lines...).FailWith(checkEnrolmentEnded(out.Departure, dir)).Write(e, *asJSON)
		})
	}
	return cmd
}

// pendingJoinWait covers an inviting host's daemon, which checks an older link every 10 seconds.
const pendingJoinWait = 20 * time.Second

// awaitPendingJoins gives the hosts whose links this one has used time to reply. One that accepted
// the request a moment later would refuse the notice, and then keep this host as a peer. If such a
// host is offline, the relay drops the request when this one leaves.
func awaitPendingJoins(ctx context.Context, e cmdutil.Streams, h *host.Host) error {
	flags := waitFlags{untilSent: true, timeout: pendingJoinWait}
	err := h.WaitForJoins(ctx, *flags.start(e, func() (string, error) { return "the reply to a pairing request, before leaving", nil }))
	if errors.Is(err, host.ErrNoMail) {
		return nil
	}
	return err
}

func leave(ctx context.Context, e cmdutil.Streams, h *host.Host, force bool) (host.Departure, error) {
	if !force {
		if err := awaitPendingJoins(ctx, e, h); err != nil {
			return host.Departure{}, fmt.Errorf("this host has not left: %w", err)
		}
	}
	d, err := h.Leave(ctx, force)
	if errors.Is(err, host.ErrCannotNotify) {
		err = fmt.Errorf("%w; this host has not left: add --force if the relay is gone or has revoked it, and otherwise try again later", err)
	}
	return d, err
}

// checkEnrolmentEnded returns an error if a later attempt could end the enrolment, which needs the keys in dir.
func checkEnrolmentEnded(d host.Departure, dir string) error {
	if d.Enrolment != host.EnrolmentFailed && d.Enrolment != host.EnrolmentHeldMail {
		return nil
	}
	return fmt.Errorf("the enrolment at %s has not ended: keep %s until you have taken the first remaining step", d.Relay, dir)
}

func describeDeparture(verb string, d host.Departure) []string {
	lines := []string{
		strings.TrimSuffix(verb+" "+display.Plural(len(d.Peers), "peer")+": "+strings.Join(d.Peers, ", "), ": "),
		"  " + describeAbandoned(d.Abandoned),
		fmt.Sprintf("  received mail that is not acked: %d", d.Unacked),
	}
	if d.AtRelay > 0 {
		lines = append(lines, "  only the relay has "+display.Plural(d.AtRelay, "sent message")+", as far as this host knows",
			"  such mail is still delivered, but this host cannot resend it if the relay loses it")
	}
	if d.Members > 0 {
		lines = append(lines, "  this host's group loses its introducer; the members stay paired with each other")
	}
	if len(d.NotNotified) > 0 {
		lines = append(lines, "  not notified, so run agentmbx peers remove NAME there: "+strings.Join(d.NotNotified, ", "),
			"  skip that if this host was replaced, because it would remove the new one")
	}
	if d.Quarantined > 0 {
		lines = append(lines, fmt.Sprintf("  fetched into quarantine: %d; see agentmbx relay quarantine", d.Quarantined))
	}
	switch d.Enrolment {
	case host.EnrolmentEnded:
		lines = append(lines, "  the enrolment at "+d.Relay+" has ended, and the name is free")
	case host.EnrolmentHeldMail:
		lines = append(lines, "  still enrolled at "+d.Relay+": the relay has held mail for this host")
	case host.EnrolmentDenied:
		lines = append(lines, "  still enrolled at "+d.Relay+", but denied by the accounts issuer: a new host of the account can take the name")
	case host.EnrolmentUnsupported:
		lines = append(lines, "  still enrolled at "+d.Relay+": this older relay keeps a host until it is revoked")
	case host.EnrolmentFailed:
		lines = append(lines, "  may still be enrolled at "+d.Relay+": "+display.Line(d.Problem))
	}
	return lines
}

// stepsAtRelay returns the step that ends an enrolment which remains.
func stepsAtRelay(d host.Departure, fingerprint string) []string {
	revoke := fmt.Sprintf("ask the operator of %s to run this without --stolen, which would hold the notices: agentmbx relay admin hosts revoke %s --reason left", d.Relay, fingerprint)
	switch d.Enrolment {
	case host.EnrolmentHeldMail:
		return []string{fmt.Sprintf("ask the operator of %s to release or discard the held mail for %s, then run agentmbx leave again", d.Relay, fingerprint)}
	case host.EnrolmentFailed:
		return []string{"run agentmbx leave again, or " + revoke}
	case host.EnrolmentUnsupported:
		return []string{revoke}
	}
	return nil
}

func stepsAfterLeaving(ctx context.Context, h *host.Host, dir string) (steps []string, err error) {
	runs, _, err := h.DaemonRuns(ctx)
	if runs {
		steps = append(steps, "stop the daemon, and disable its service if it has one")
	}
	if _, err := h.AccountRelay(); !errors.Is(err, account.ErrNoRecord) {
		steps = append(steps, "revoke this host in your account at the issuer")
	}
	return append(steps, "delete "+dir+" and its backups, which hold this host's keys and mail"), err
}
