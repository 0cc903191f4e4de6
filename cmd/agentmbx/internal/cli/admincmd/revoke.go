package admincmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func newAdminRevoke(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "revoke {HOST | -}",
		Short: "Revoke a host permanently",
		Long: `Revoke a host permanently, with every key that it has rotated to: they can never enrol
again. Mail in its queue stays until it expires. Mail that it has sent is still
delivered, unless you pass --stolen. For a reversible ban, use "hosts block".

To confirm, type the host's name or pass --yes.` + bulkHostsHelp,
		Example: `  agentmbx relay admin hosts revoke laptop --reason "retired" --dry-run
  agentmbx relay admin hosts revoke 1f3a-09bc-77d0-e214 --stolen --reason "stolen" --yes
  agentmbx relay admin hosts revoke - --reason "retired" --yes < hosts.txt`,
		Args: hostsArg,
	}
	r := revocation{e: e, flags: cmdutil.BindAction(cmd, true)}
	cmd.Flags().BoolVar(&r.stolen, "stolen", false, "also make its peers pause it, hold the mail that it has sent, revoke the open invites that it used and list its peers, even if it is already revoked")
	piped := bindPipedHosts(e, cmd)
	return onRelay(e, cmd).Action(r.flags, awaitingBucket(e, r.flags, func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		if piped.hosts != nil {
			return r.revokeList(ctx, svc, piped.hosts)
		}
		return r.revokeOne(ctx, svc, args[0])
	}))
}

// revocation is one run of "hosts revoke".
type revocation struct {
	e      cmdutil.Streams
	flags  *cmdutil.ActionFlags
	stolen bool
}

// findHost counts revoked hosts with --stolen, which changes them too.
func (r revocation) findHost(ctx context.Context, e cmdutil.Streams, svc admin.API, text string) (admin.Enrolment, error) {
	f := finder(e, svc)
	f.Revoked = r.stolen
	return f.FindToRevoke(ctx, r.flags.Action(), text)
}

func (r revocation) revokeOne(ctx context.Context, svc admin.API, text string) (*cmdutil.Result, error) {
	h, err := r.findHost(ctx, r.e, svc, text)
	if err != nil {
		return nil, err
	}
	plan := fmt.Sprintf("revoke %s permanently, with %s in its queue", describe.HostLabel(cmp.Or(h.RotatedTo, h.Host)), display.Plural(h.Items, "item"))
	r.planRemains(ctx, svc, []admin.Enrolment{h})
	if err := r.flags.Confirm(r.e, plan, cmp.Or(h.Name, h.Fingerprint), h.Fingerprint); err != nil {
		return nil, err
	}
	result, notes, err := r.revokeKey(ctx, svc, h.Key)
	lines := append([]string{describe.HostChange(result.HostResult, "revoke")}, notes...)
	if r.stolen {
		return cmdutil.Advice(result, lines...), err
	}
	return cmdutil.Advice(result.HostResult, lines...), err
}

// revokeList prints the notes on stderr, because stdout has the table or its JSON.
func (r revocation) revokeList(ctx context.Context, svc admin.API, hosts []string) (*cmdutil.Result, error) {
	apply := oneByOne(func(key wire.PublicKey) (admin.HostResult, error) {
		result, notes, err := r.revokeKey(ctx, svc, key)
		for _, note := range notes {
			r.e.Advise(cmdutil.Printable(describe.HostLabel(result.Enrolment.Host) + ": " + note))
		}
		return result.HostResult, err
	})
	plan := func(hosts []admin.Enrolment) { r.planRemains(ctx, svc, hosts) }
	return hostsAction{verb: "revoke", past: "revoked", find: r.findHost, apply: apply, plan: plan}.run(ctx, r.e, svc, r.flags, hosts)
}

// planRemains prints what the hosts leave behind: their credentials, their sent mail and their invites.
func (r revocation) planRemains(ctx context.Context, svc admin.API, hosts []admin.Enrolment) {
	if line := describe.Credentials(hosts); line != "" {
		fmt.Fprintln(r.e.Err, cmdutil.Printable(line))
	}
	if line := describe.SignInHeirs(hosts); line != "" {
		fmt.Fprintln(r.e.Err, line)
	}
	var items int64
	for _, h := range hosts {
		items += h.HistoryOrZero().SentItems
	}
	effect := "it is delivered unless it is held; --stolen holds it"
	if r.stolen {
		effect = "it will be held"
	}
	if items > 0 {
		fmt.Fprintf(r.e.Err, "sent mail still on the relay: %s (%s)\n", display.Plural(items, "item"), effect)
	}
	if r.stolen && !r.flags.Yes && !r.flags.DryRun { // otherwise the result lists them
		for _, line := range workflow.PlanStolenInvites(ctx, svc, r.flags.Action().Actor, hosts) {
			r.e.Advise(cmdutil.Printable(line))
		}
	}
}

// revokeKey revokes one host. It returns notes on its credential and, with --stolen, on its mail,
// invites and peers.
func (r revocation) revokeKey(ctx context.Context, svc admin.API, key wire.PublicKey) (result admin.StolenResult, notes []string, err error) {
	result, notes, err = workflow.Revoke(ctx, svc, admin.HostAction{Action: r.flags.Action(), Key: key, DryRun: r.flags.DryRun}, r.stolen)
	if !r.stolen {
		for _, note := range notes {
			fmt.Fprintf(r.e.Err, "warning: %s: repeat with --stolen to hold any that are queued\n", cmdutil.Printable(note))
		}
		notes = nil
	}
	if advice := result.Enrolment.CredentialAdvice(); advice != "" {
		notes = append(notes, advice)
	}
	return result, notes, err
}
