package admincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func newAdminEnrolments(e cmdutil.Streams) *cobra.Command {
	list := listEnrolments(e, &cobra.Command{
		Use:   "list",
		Short: "List enrolled and revoked hosts",
		Example: `  agentmbx relay admin hosts list --state revoked --all --json-lines
  agentmbx relay admin hosts list --not-seen 90d`,
	})
	return listEnrolments(e, cmdutil.NewGroup(&cobra.Command{
		Use:     "hosts",
		Aliases: []string{"enrolments", "enrollments"},
		Short:   "List, watch, approve, block, revoke and forget hosts",
		Long: `List enrolled and revoked hosts by name, with each host's presence, version and
queued mail. A host is online if it has asked for its mail within five minutes. Its state
is live unless it is blocked or revoked, and it was last seen at its last request of any kind.

In the subcommands, HOST is a name, fingerprint or key. A former name or key selects the
host that had it.

The table has one row for each host. With --state, --json or --json-lines, each key that
a host has rotated away from is listed too, as revoked.` + fittedHelp,
		Example: `  agentmbx relay admin hosts --text lap
  agentmbx relay admin hosts --presence offline
  agentmbx relay admin hosts --state blocked --json
  agentmbx relay admin hosts block laptop --for 24h --reason "flooding"`,
	}, list, newAdminEnrolmentsShow(e), newAdminRevoke(e), newAdminBlock(e), newAdminUnblock(e), newAdminForget(e),
		newAdminWatch(e), newAdminUnwatch(e), newEnrolmentsPending(e), newEnrolmentsApprove(e), newEnrolmentsReject(e)))
}

func listEnrolments(e cmdutil.Streams, cmd *cobra.Command) *cobra.Command {
	var f admin.EnrolmentFilter
	cmd.Flags().StringVar(&f.Text, "text", "", "only hosts whose name, fingerprint, account, organisation or client ID contains this `text`")
	cmdutil.Word.FlagVar(cmd, &f.Account, "account", "", "only hosts of this `account`")
	states := cmdutil.Choice(admin.StateAll, admin.StateLive, admin.StateRevoked, admin.StateBlocked)
	states.FlagVar(cmd, &f.State, "state", admin.StateAll, "only hosts in this `state`: all, live, revoked or blocked")
	presences := cmdutil.Choice(relay.Online, relay.Offline, relay.PresenceUnknown)
	presences.FlagVar(cmd, &f.Presence, "presence", "", "only hosts with this `presence`: online, offline or unknown")
	cmdutil.Word.FlagVar(cmd, &f.Version, "version", "", "only hosts whose `version` begins with these numbers, such as 0.13, or is unknown")
	cmd.Flags().BoolVar(&f.Watched, "watched", false, "only hosts that are watched")
	cmd.Flags().BoolVar(&f.Unconfirmed, "unconfirmed", false, "only hosts that have not collected mail since the relay's key was changed")
	cmd.Flags().BoolVar(&f.NotMoved, "not-moved", false, "only live hosts that have not switched to the announced URL")
	bindNotSeen(cmd, &f.NotSeenSince, cmdutil.Duration, "only live hosts that were neither seen nor enrolled within this `duration`, such as 90d; outages and the time before a restore do not count")
	listing := cmdutil.BindListing(cmd, "after")
	return onRelay(e, cmd).Run(func(ctx context.Context, svc admin.API, _ []string) error {
		return cmdutil.PrintList(e, listing, cmdutil.List[admin.Enrolment]{
			One: "host", Many: "hosts", Columns: hostColumns(e.Out),
			Page: func(p admin.Paging) (admin.Page[admin.Enrolment], error) {
				f.Paging = p
				if listing.JSON || listing.JSONLines || cmd.Flags().Changed("state") {
					return svc.Enrolments(ctx, f)
				}
				return workflow.ListHosts(ctx, svc, f)
			},
		})
	})
}

func hostColumns(out io.Writer) cmdutil.Columns[admin.Enrolment] {
	presence := func(h admin.Enrolment) string { return presenceCell(out, h.Presence) }
	watch := func(h admin.Enrolment) string { return watchCell(h.Watch) }
	version := func(h admin.Enrolment) string { return cmp.Or(h.Version, "-") }
	return cmdutil.Columns[admin.Enrolment]{
		{Title: "HOST", Min: cmdutil.NameWidth, Cell: func(h admin.Enrolment) string { return cmp.Or(h.Name, "-") }},
		{Title: "FINGERPRINT", Cell: func(h admin.Enrolment) string { return h.Fingerprint }},
		{Title: "STATE", Cell: describe.HostState},
		{Title: "PRESENCE", Only: cmdutil.Terminal, Cell: presence},
		{Title: "VERSION", Only: cmdutil.Terminal, Min: len(relay.VersionOlder), Drop: 1, Cell: version},
		{Title: "WATCH", Only: cmdutil.Terminal, Drop: 3, Cell: watch},
		{Title: "ACCOUNT", Min: accountWidth, Drop: 4, Cell: func(h admin.Enrolment) string { return cmp.Or(h.Account, "-") }},
		{Title: "ENROLLED", Drop: 7, Cell: func(h admin.Enrolment) string { return cmdutil.AgeOrTime(out, h.EnrolledAt) }},
		{Title: "LAST SEEN", Drop: 5, Cell: func(h admin.Enrolment) string { return cmdutil.AgeOrTime(out, h.LastSeen) }},
		{Title: "SENDERS", Drop: 8, Cell: func(h admin.Enrolment) string { return sendersText(h.Senders) }},
		{Title: "ITEMS", Drop: 2, Cell: func(h admin.Enrolment) string { return fmt.Sprint(h.Items) }},
		{Title: "BYTES", Drop: 6, Cell: func(h admin.Enrolment) string { return display.Size(h.Bytes) }},
		// In a pipe these come last, so that a script finds the others where they were.
		{Title: "PRESENCE", Only: cmdutil.Pipe, Cell: presence},
		{Title: "VERSION", Only: cmdutil.Pipe, Cell: version},
		{Title: "WATCH", Only: cmdutil.Pipe, Cell: watch},
	}
}

// presenceCell says for how long a host has been offline or, in a pipe, since when.
func presenceCell(out io.Writer, p relay.Presence) string {
	if p.State == relay.Offline && !cmdutil.IsTerminal(out) {
		return "offline since " + display.Time(p.OfflineSince)
	}
	return cmp.Or(cmdutil.Describer().Presence(p), "-")
}

func watchCell(w relay.Watch) string { return cmp.Or(describe.Watch(w), "-") }

// accountWidth is the [cmdutil.Column.Min] of an account.
const accountWidth = 12

// fittedHelp ends the help of a list that has [cmdutil.Columns].
const fittedHelp = `

On a terminal, the table gives ages and omits empty columns. If the window is too narrow,
it shortens names and omits further columns. Pipe it to cat to see everything.`

// sendersText formats the size of a sender list.
func sendersText(n *int) string {
	if n == nil {
		return "no list"
	}
	return fmt.Sprint(*n)
}

func newAdminEnrolmentsShow(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show HOST",
		Short: "Show the details of a host",
		Example: `  agentmbx relay admin hosts show laptop
  agentmbx relay admin hosts show 1f3a-09bc-77d0-e214 --json`,
		Args: cmdutil.NArgs(1, 1, "the name, fingerprint or key of a host"),
	}
	return onRelay(e, cmd).Report(func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		h, err := workflow.Finder{Service: svc}.Find(ctx, args[0]) // without a note, because its history follows
		return cmdutil.Describe(h, describe.Describer.Host), err
	})
}

func newAdminBlock(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "block {HOST | -}",
		Short: "Block a host temporarily, or end a flood",
		Long: `Block a host until you unblock it, or until the time set with --for or --until. It
cannot push or pull, and its open requests end immediately. Its mail stays queued. The
host receives the reason and shows it to its users. To block a host that has not
enrolled yet, give its key.

To end a flood, add --hold or --discard. After the block, they apply to all mail that the
host has sent, in every queue and under its former keys too. If the command fails
partway, the exit code is 1: repeat it for the rest.` + bulkHostsHelp,
		Example: `  agentmbx relay admin hosts block laptop --for 24h --reason "flooding" --yes
  agentmbx relay admin hosts block laptop --discard --reason "mail loop"
  agentmbx relay admin hosts block laptop --until "tomorrow 09:00" --reason "on leave" --yes`,
		Args: hostsArg,
	}
	f := cmdutil.BindAction(cmd, true)
	cmd.Flags().Lookup("reason").Usage = "`reason` to record in the relay log and send to the host (required)"
	end := bindEndTime(cmd, "block")
	hold := cmd.Flags().Bool("hold", false, "also hold all queued mail that the host has sent")
	discard := cmd.Flags().Bool("discard", false, "also delete all queued and held mail that the host has sent")
	cmd.MarkFlagsMutuallyExclusive("hold", "discard")
	piped := bindPipedHosts(e, cmd)
	return onRelay(e, cmd).Action(f, awaitingBucket(e, f, func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		changesMail := *hold || *discard
		switch {
		case changesMail && piped.hosts != nil:
			return nil, errkind.Usage(errors.New("--hold and --discard take one HOST, not -: nothing was done"))
		case *hold:
			return changeSenderMail(ctx, e, svc, f, holdAction, args[0], workflow.SenderMailPlan{Op: relay.MailHold, Block: true, Until: *end})
		case *discard:
			return changeSenderMail(ctx, e, svc, f, discardAction, args[0], workflow.SenderMailPlan{Op: relay.MailDiscard, Block: true, Until: *end})
		}
		block := func(key wire.PublicKey) (admin.HostResult, error) {
			return svc.Block(ctx, admin.BlockAction{HostAction: admin.HostAction{Action: f.Action(), Key: key, DryRun: f.DryRun}, Until: *end})
		}
		if piped.hosts != nil {
			return hostsAction{verb: "block", past: "blocked", find: findKeyToChange, apply: oneByOne(block)}.run(ctx, e, svc, f, piped.hosts)
		}
		h, err := findKeyToChange(ctx, e, svc, args[0])
		if err != nil {
			return nil, err
		}
		if err := f.Confirm(e, "block "+describe.HostLabel(h.Host)+" "+untilText(*end, "unblocked")); err != nil {
			return nil, err
		}
		r, err := block(h.Key)
		return cmdutil.Lines(r, describe.HostChange(r, "block")), err
	}))
}

// bindEndTime adds --for and --until, which set when a block or denial ends. Without them
// the returned time stays zero.
func bindEndTime(cmd *cobra.Command, noun string) *time.Time {
	length := cmdutil.Word.Flag(cmd, "for", "", "end the "+noun+" after this `duration`, such as 90m, 24h or 7d")
	until := cmd.Flags().String("until", "", "end the "+noun+" at this `time`, such as tomorrow 09:00 or YYYY-MM-DD HH:MM (UTC unless it has an offset)")
	cmd.MarkFlagsMutuallyExclusive("for", "until")
	end := new(time.Time)
	cmdutil.Check(cmd, func([]string) error {
		switch {
		case *length != "":
			d, err := cmdutil.Duration("--for", *length, false)
			*end = time.Now().Add(d).UTC()
			return err
		case *until != "":
			t, err := input.Future(*until, time.Now())
			if err != nil {
				return cmdutil.BadValue("--until", *until, err)
			}
			*end = t.UTC()
		}
		return nil
	})
	cmdutil.WarnOfMinutes(cmd, "for", "until")
	return end
}

// untilText describes when a block or denial ends. If end is zero, it uses the verb lifted,
// as in "until it is removed".
func untilText(end time.Time, lifted string) string {
	if end.IsZero() {
		return "until it is " + lifted
	}
	return "until " + cmdutil.TimeOrDash(end)
}

// unblockOutput is what `relay admin hosts unblock --json` and `deny remove
// --json` print.
type unblockOutput struct {
	Removed []admin.Denial `json:"removed"`
	DryRun  bool           `json:"dry_run,omitempty"`
}

func newAdminUnblock(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "unblock HOST",
		Short: "Unblock a host",
		Long: `Remove every active denial of a host, even if the host has not enrolled yet. The exit
code is 4 if it has none.

A denial of only the host's client ID can apply to other hosts too, so it is reported
but not removed. Remove it with "agentmbx relay admin deny remove".`,
		Example: `  agentmbx relay admin hosts unblock laptop --yes`,
		Args:    cmdutil.NArgs(1, 1, "the name, fingerprint or key of a host"),
	}
	f := cmdutil.BindAction(cmd, false)
	return onRelay(e, cmd).Run(func(ctx context.Context, svc admin.API, args []string) error {
		h, err := finder(e, svc).FindToDeny(ctx, args[0])
		if err != nil {
			return err
		}
		denials, err := workflow.DenialsOf(ctx, svc, h)
		if err != nil {
			return err
		}
		if err := f.Confirm(e, "unblock "+describe.HostLabel(h)); err != nil {
			return err
		}
		r, err := removeDenials(ctx, svc, f, denials)
		writeErr := r.Write(e, f.JSON) // a partial result is printed too
		if err = cmp.Or(err, writeErr); err != nil || f.DryRun {
			return err
		}
		other, err := workflow.OtherBlock(ctx, svc, h)
		if err != nil || other == "" {
			return err
		}
		return cmdutil.PrintLines(e.Err, describe.HostLabel(h)+" is still "+e.Suggest(other))
	})
}
