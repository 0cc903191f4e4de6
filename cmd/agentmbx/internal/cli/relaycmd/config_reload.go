package relaycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/classify"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func newConfigReload(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "reload",
		Short: "Apply changed settings to the running relay",
		Long: `Make the running relay read its settings file and secret files again, as SIGHUP
does. It applies limits, schedules, backup retention, alerts and token hashes without
dropping a connection, and lists other changes as needing a restart.

The relay keeps the flags, environment and file path it started with. The options of
this command only locate the relay. With several replicas, only the one that gets the
request reloads.

A longer retention applies only to new mail. A warning says how many queued items keep
their earlier expiry time.

If a setting is invalid, nothing changes and the exit code is 2.`,
		Example: `  agentmbx relay config reload --store-dir ./data
  agentmbx relay config reload --url https://relay.example:7375 --token-file admin.token --json`,
	}
	target, dryRun, asJSON := connect.Bind(cmd), cmdutil.DryRunFlag(cmd), cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		client, err := target.Client()
		if err != nil {
			return err
		}
		reload, verb := client.Reload, "applied"
		if *dryRun {
			reload, verb = client.PlanReload, "would apply"
		}
		res, err := reload(cmd.Context(), admin.Action{Actor: cmdutil.Actor()})
		if api.Unsent(err) {
			s, _ := target.Settings.ReadLocation() // Client has reported its error
			location := storage.Locate(s)
			if !target.Remote() && !location.MayExist() {
				return errkind.NotFound(location.ExplainStopped(cmd.Context(), true))
			}
			if location.Shared() {
				return errkind.NotFound(errors.New("no replica is running on " + client.Location() + ": a reload applies to one replica, so run it on that replica's machine or with its --url"))
			}
			return errkind.NotFound(errors.New("no relay is running on " + client.Location() + ": changed settings apply at its next start"))
		}
		if err != nil {
			return classify.Admin(err)
		}
		if res.Warning != "" {
			e.Advise("agentmbx: warning: " + display.Line(res.Warning))
		}
		if !*dryRun {
			warnOfOverrides(cmd.Context(), e, client)
		}
		if *asJSON {
			return cmdutil.PrintJSON(e.Out, res)
		}
		if len(res.Applied)+len(res.NeedRestart) == 0 {
			e.Advise("agentmbx: no setting changed; the relay reads the file it started with, and its flags and variables override that file: see agentmbx relay config check")
		}
		list := func(keys []string) string { return display.Line(cmp.Or(strings.Join(keys, ", "), "none")) }
		_, err = fmt.Fprintf(e.Out, "%s: %s\nneeds a restart: %s\n", verb, list(res.Applied), list(res.NeedRestart))
		return err
	}
	return cmd
}

// warnOfOverrides names the values that a relay has read but does not use.
func warnOfOverrides(ctx context.Context, e cmdutil.Streams, svc admin.API) {
	settings, _ := workflow.Settings(ctx, svc, admin.Action{Actor: cmdutil.Actor()}) // the reload has worked, and the relay logs them too
	for _, s := range settings {
		for _, unused := range s.Overrides {
			e.Advise("agentmbx: warning: " + display.Line(unused+" is ignored, because "+s.Origin+" overrides it"))
		}
	}
}
