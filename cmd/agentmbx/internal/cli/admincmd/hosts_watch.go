package admincmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func newAdminWatch(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "watch {HOST | -}",
		Short: "Alert if a host stays offline",
		Long: `Mark a host that should always be online. If it is offline for longer than --after, the
notice ` + health.HostAway.ID + ` names it and alerts. The relay stays healthy. The relay's own outages do
not count as time offline.

Repeat the command to change the time. The mark follows a key rotation, and survives a
restore. It ends with "hosts unwatch", or when the host leaves or is revoked or forgotten.
A relay can watch 1,000 hosts.` + bulkHostsHelp,
		Example: `  agentmbx relay admin hosts watch server
  agentmbx relay admin hosts watch laptop --after 3d`,
		Args: hostsArg,
	}
	var w relay.Watch
	after := cmdutil.Word.Flag(cmd, "after", display.Duration(relay.MinWatchAfter), "alert once the host has been offline for this `duration`, from 10 minutes to a year")
	cmdutil.Check(cmd, func([]string) error {
		d, err := cmdutil.Duration("--after", *after, false)
		if err == nil && d < relay.MinWatchAfter {
			err = cmdutil.BadValue("--after", *after, fmt.Errorf("must be at least %s", display.Duration(relay.MinWatchAfter)))
		}
		w.AfterSeconds = int64(d / time.Second)
		return err
	})
	return setsWatch(e, cmd, hostsAction{verb: "watch", past: "watched"}, &w)
}

func newAdminUnwatch(e cmdutil.Streams) *cobra.Command {
	return setsWatch(e, &cobra.Command{
		Use:     "unwatch {HOST | -}",
		Short:   "Stop watching a host",
		Long:    `Remove the mark that "hosts watch" has set. That also ends the host's alert.` + bulkHostsHelp,
		Example: `  agentmbx relay admin hosts unwatch server`,
		Args:    hostsArg,
	}, hostsAction{verb: "unwatch", past: "unwatched"}, &relay.Watch{})
}

// setsWatch completes a command that gives hosts the mark w. It changes no access, so one host needs no confirmation.
func setsWatch(e cmdutil.Streams, cmd *cobra.Command, bulk hostsAction, w *relay.Watch) *cobra.Command {
	f, piped := cmdutil.BindAction(cmd, false), bindPipedHosts(e, cmd)
	bulk.find = func(ctx context.Context, e cmdutil.Streams, svc admin.API, text string) (admin.Enrolment, error) {
		hosts := finder(e, svc)
		hosts.AnyKey = true // a restore may have lost the enrolment of a watched host
		return hosts.Find(ctx, text)
	}
	return onRelay(e, cmd).Action(f, func(ctx context.Context, svc admin.API, args []string) (*cmdutil.Result, error) {
		set := func(key wire.PublicKey) (admin.HostResult, error) {
			return svc.SetWatch(ctx, admin.WatchAction{HostAction: admin.HostAction{Action: f.Action(), Key: key, DryRun: f.DryRun}, Watch: *w})
		}
		if piped.hosts != nil {
			bulk.apply = oneByOne(set)
			return bulk.run(ctx, e, svc, f, piped.hosts)
		}
		h, err := bulk.find(ctx, e, svc, args[0])
		if err != nil {
			return nil, err
		}
		r, err := set(h.Key)
		return cmdutil.Lines(r, describe.WatchChange(r, *w)), err
	})
}
