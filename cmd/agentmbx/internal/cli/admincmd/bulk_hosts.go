package admincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const bulkHostsHelp = `

With -, hosts are read from stdin: one name, fingerprint or key per line, or the output
of "hosts list" with --json or --json-lines. Malformed or ambiguous input changes
nothing. Unknown hosts are reported and skipped. The exit code is 1 if only some hosts
were changed, 4 if all were unknown, and 3 if none was changed for another reason.`

var hostsArg = cmdutil.NArgs(1, 1, "the name, fingerprint or key of a host, or - to read hosts from stdin")

// hostsAction is a change to a list of hosts.
type hostsAction struct {
	verb, past string
	find       func(context.Context, cmdutil.Streams, admin.API, string) (admin.Enrolment, error)
	apply      applyToHosts
	plan       func([]admin.Enrolment) // if set, prints more of the plan
}

type applyToHosts func(hosts []admin.Host, progress func(done int)) (admin.HostsResult, error)

// oneByOne adapts an admin call that takes one host.
func oneByOne(call func(wire.PublicKey) (admin.HostResult, error)) applyToHosts {
	return func(hosts []admin.Host, progress func(int)) (admin.HostsResult, error) {
		return workflow.ChangeHosts(hosts, call, progress)
	}
}

// run finds all hosts before it changes any.
func (a hostsAction) run(ctx context.Context, e cmdutil.Streams, svc admin.API, f *cmdutil.ActionFlags, texts []string) (*cmdutil.Result, error) {
	result := admin.HostsResult{DryRun: f.DryRun}
	hosts, details, err := a.resolveHosts(ctx, e, svc, texts, &result)
	if err != nil {
		return nil, err
	}
	total := len(hosts) + result.Failed
	if len(hosts) > 0 {
		if a.plan != nil {
			a.plan(details)
		}
		if err := a.confirmHosts(e, f, hosts); err != nil {
			return nil, err
		}
		if err = a.applyAll(e, hosts, &result); err != nil && result.Done == 0 {
			return nil, err
		}
	}
	out := cmdutil.Render(result, func(e cmdutil.Streams, r admin.HostsResult) error { return a.printOutcomes(e, f, r, total) })
	refused := slices.IndexFunc(result.Outcomes, func(o relay.HostOutcome) bool { return !o.Done && o.Problem != relay.ProblemNotEnrolled })
	switch {
	case err != nil:
		err = errkind.With(errkind.ErrFailed, fmt.Errorf("stopped after %d of %s: %w; repeat the command for the rest", len(result.Outcomes), display.Plural(total, "host"), err))
	case result.Failed == 0:
		return out, nil
	case result.Done > 0:
		err = fmt.Errorf("%d of %s %s not %s", result.Failed, display.Plural(total, "host"), display.Agree(result.Failed, "was", "were"), a.past)
	case refused < 0:
		err = errkind.NotFound(errors.New("no such host is enrolled: see agentmbx relay admin hosts"))
	default:
		err = errkind.Refused(fmt.Errorf("no host was %s: %s", a.past, result.Outcomes[refused].Problem))
	}
	return out.FailWith(err), nil
}

// resolveHosts returns each host once, with its details. It adds the unknown hosts to result.
func (a hostsAction) resolveHosts(ctx context.Context, e cmdutil.Streams, svc admin.API, texts []string, result *admin.HostsResult) (hosts []admin.Host, details []admin.Enrolment, err error) {
	show, finish := cmdutil.ProgressBar(e, a.verb)
	defer finish()
	seen := map[wire.PublicKey]bool{}
	for i, text := range texts {
		show("find hosts", int64(i), int64(len(texts)))
		h, err := a.find(ctx, e, svc, text)
		switch {
		case errors.Is(err, errkind.ErrNotFound):
			result.Add(relay.HostOutcome{Name: text, Problem: relay.ProblemNotEnrolled})
		case err != nil:
			return nil, nil, fmt.Errorf("%w; nothing was done", err)
		case !seen[h.Key]:
			seen[h.Key], hosts = true, append(hosts, h.Host)
			details = append(details, h)
		}
	}
	return hosts, details, nil
}

func (a hostsAction) confirmHosts(e cmdutil.Streams, f *cmdutil.ActionFlags, hosts []admin.Host) error {
	const shown = 10
	fmt.Fprintf(e.Err, "%s %s%s\n", a.verb, display.Plural(len(hosts), "host"), f.ReasonSuffix())
	if !f.Yes && !f.DryRun { // otherwise the result lists them
		for _, h := range hosts[:min(len(hosts), shown)] {
			fmt.Fprintln(e.Err, "  "+cmdutil.Printable(describe.HostLabel(h)))
		}
		if more := len(hosts) - shown; more > 0 {
			fmt.Fprintf(e.Err, "  and %d more\n", more)
		}
	}
	return f.Ask(e)
}

func (a hostsAction) applyAll(e cmdutil.Streams, hosts []admin.Host, result *admin.HostsResult) error {
	show, finish := cmdutil.CountingBar(e, a.verb, "hosts", len(hosts))
	defer finish()
	changed, err := a.apply(hosts, show)
	result.Add(changed.Outcomes...)
	return err
}

func (a hostsAction) printOutcomes(e cmdutil.Streams, f *cmdutil.ActionFlags, r admin.HostsResult, total int) error {
	w := cmdutil.NewTable(e.Out)
	for _, o := range r.Outcomes {
		fp, text := "-", f.Would(a.past, a.verb)
		if !o.Key.IsZero() {
			fp = o.Key.Fingerprint()
		}
		if !o.Done {
			text = "skipped: " + o.Problem
		}
		if !o.Done || f.DryRun || total <= maxListedOutcomes {
			fmt.Fprintln(w, cmdutil.TableRow(cmp.Or(o.Name, "-"), fp, text))
		}
	}
	if err := w.Flush(); err != nil {
		return err
	}
	_, err := fmt.Fprintf(e.Out, "%d of %s %s\n", r.Done, display.Plural(total, "host"), f.Would(a.past, "be "+a.past))
	return err
}

// bindPipedHosts makes a command read hosts from stdin if its only argument is "-".
// Otherwise the list has no hosts. Call it after adding the command's other checks.
func bindPipedHosts(e cmdutil.Streams, cmd *cobra.Command) *hostList {
	hosts := new(hostList)
	cmdutil.Check(cmd, func(args []string) (err error) {
		if len(args) == 1 && args[0] == "-" {
			*hosts, err = readHosts(e)
		}
		return err
	})
	return hosts
}

// bindNotSeen adds --not-seen, which sets since to that long ago.
func bindNotSeen(cmd *cobra.Command, since *time.Time, parse func(flag, value string, allowZero bool) (time.Duration, error), usage string) {
	value := cmdutil.Word.Flag(cmd, "not-seen", "", usage)
	cmdutil.Check(cmd, func([]string) error {
		if *value == "" {
			return nil
		}
		age, err := parse("--not-seen", *value, false)
		*since = time.Now().Add(-age).UTC()
		return err
	})
}

func newAdminForget(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "forget {HOST | -}",
		Short: "Remove an idle enrolment without banning its key",
		Long: `Remove an enrolment with its name, published keys, sender list, approval and quota.
The key is not banned: the host may enrol again, and its sequence numbers continue.
On a private relay it needs a new approval or invite, and with accounts a valid sign-in.
Denials and account blocks still apply to it. A revoked host, or one with mail in its
queue, is skipped.` + bulkHostsHelp,
		Example: `  agentmbx relay admin hosts forget old-laptop --reason "retired" --yes
  agentmbx relay admin hosts list --not-seen 90d --all --json |
    agentmbx relay admin hosts forget - --not-seen 90d --reason "idle" --yes`,
		Args: hostsArg,
	}
	f := cmdutil.BindAction(cmd, true)
	var since time.Time
	bindNotSeen(cmd, &since, cmdutil.Age, "skip hosts that were seen within this `duration`, such as 90d; outages and the time before a restore do not count")
	piped := bindPipedHosts(e, cmd)
	return onRelay(e, cmd).Action(f, awaitingBucket(e, f, func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		if piped.hosts != nil {
			args = piped.hosts
		}
		return hostsAction{verb: "forget", past: "forgotten", find: findHostToChange,
			apply: func(hosts []admin.Host, progress func(int)) (admin.HostsResult, error) {
				return workflow.Forget(ctx, svc, admin.ForgetAction{Action: f.Action(), NotSeenSince: since, DryRun: f.DryRun}, hosts, progress)
			},
		}.run(ctx, e, svc, f, args)
	}))
}
