package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// resendOutput is what `resend --json` prints.
type resendOutput struct {
	Resent  []host.Waiting `json:"resent"`
	TooLate int            `json:"too_late"` // changed its state after the plan was made
	DryRun  bool           `json:"dry_run,omitempty"`
}

func NewResend(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "resend {ID... | --to ADDRESS | --all}",
		Short: "Send failed mail again, as after it expired or a host was replaced",
		Long: `Send mail again that a host had not acked when it was replaced or removed, or that
never reached the relay. It keeps its ID, and is sealed for the machine that has the host's
name now. The former machine may have received it too.

Mail that expired at the relay is sent only if you name its ID or pass --expired. It becomes
a new message in the same thread, for the hosts whose copy expired, and the command prints
the new ID. Each copy is replaced only once.

Mail that was acked, cancelled, stopped or discarded is not eligible, nor is mail that its
present host may have received. If an ID or the recipient has no eligible mail, nothing
changes and the exit code is 4.`,
		Example: `  agentmbx resend --to laptop --dry-run
  agentmbx resend --to laptop --mailbox builder --yes
  agentmbx resend --all --expired
  agentmbx resend 01JAZ0Q8B3N4T5V6W7X8Y9Z0AB`,
		Args: cobra.ArbitraryArgs,
	}
	withExpired := cmd.Flags().Bool("expired", false, "with --to or --all, also send the mail that expired at the relay")
	return outboxCommand{
		verb: "resend", past: "queued", state: "eligible", queuesMail: true,
		tooLate: "arrived or changed", apply: (*host.Host).Resend,
		find: func(ctx context.Context, view host.View, s selection) ([]host.Waiting, error) {
			return findEligible(ctx, e, view, s, *withExpired || len(s.ids) > 0)
		},
		effect: func(w host.Waiting) string {
			if w.Expired {
				return "with a new ID, because the copy for " + w.Host + " expired"
			}
			return "sealed for the current key of " + w.Host
		},
		result: func(mail []host.Waiting, tooLate int, dryRun bool, lines []string) *cmdutil.Result {
			return cmdutil.Lines(resendOutput{mail, tooLate, dryRun}, append(lines, describeReplacements(mail)...)...)
		},
	}.bind(e, cmd)
}

// findEligible returns the selected mail that can be sent again. Without withExpired, it only
// reports the mail that has expired.
func findEligible(ctx context.Context, e cmdutil.Streams, view host.View, s selection, withExpired bool) ([]host.Waiting, error) {
	mail, errFailed := view.FailedMail(ctx)
	expired, errExpired := view.ExpiredMail(ctx)
	if err := errors.Join(errFailed, errExpired); err != nil {
		return nil, err
	}
	mail, expired = s.filter(mail), s.filter(expired)
	if withExpired {
		mail = append(mail, expired...)
	} else if len(expired) > 0 {
		e.Advise("note: this leaves out " + display.Plural(len(expired), "message") + " that expired at the relay: add --expired to send expired mail too")
	}
	for _, id := range s.ids {
		if !hasAnyID(mail, id) {
			return nil, refuseResend(ctx, view, s, id)
		}
	}
	return mail, s.requireMail(mail, "eligible")
}

// refuseResend returns the error for a named message that is not eligible.
func refuseResend(ctx context.Context, view host.View, s selection, id string) error {
	var reasons []string
	routes, err := s.routesOf(ctx, view, id)
	switch {
	case errors.Is(err, host.ErrNoMessage):
		reasons = []string{"no sent message has that ID, or it was pruned"}
	case err != nil:
		return err
	case len(routes) == 0 && s.to != "":
		reasons = []string{fmt.Sprintf("it was not sent to %.100q", s.to)}
	case len(routes) == 0:
		reasons = []string{"it stayed on this host"}
	}
	byHost, err := view.ExplainNoResend(ctx, id)
	if err != nil {
		return err
	}
	for _, r := range routes {
		if reason := byHost[r.Host]; reason != "" && !slices.Contains(reasons, reason) {
			reasons = append(reasons, reason)
		}
	}
	reasons = append(reasons, "nothing was done")
	return errkind.NotFound(fmt.Errorf("message %s is not eligible: %s; see agentmbx sent", cmdutil.QuoteValue(id), strings.Join(reasons, "; ")))
}

// describeReplacements returns a line for each new message.
func describeReplacements(mail []host.Waiting) (lines []string) {
	for _, w := range mail {
		if w.NewID != "" {
			lines = append(lines, w.NewID+" replaces "+w.ID)
		}
	}
	return slices.Compact(lines)
}
