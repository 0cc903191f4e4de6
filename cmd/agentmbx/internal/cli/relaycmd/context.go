package relaycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// NewContext returns "relay context".
func NewContext(e cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup(&cobra.Command{
		Use:     "context",
		Aliases: []string{"contexts", "ctx"},
		Short:   "Name your relays and switch between them",
		Long: `A context names a relay: one that you reach by SSH or by URL, or a store on this machine.
Every operator command but "relay serve" acts on the first of these, or refuses:

  1. --store-dir, --url or --context
  2. MBX_CONTEXT or MBX_ADMIN_URL
  3. the current context, or MBX_RELAY_DIR and MBX_RELAY_DATABASE_URL
  4. the default store

Two selections on one level are an error, except that --store-dir overrides --context.
So is MBX_ADMIN_URL beside a store's variable, for "restore", "backup FILE", "config show"
and the commands that work only on a relay's own machine.
Contexts are stored in ~/.config/agentmbx/contexts.yaml, or under XDG_CONFIG_HOME.`,
		Example: `  agentmbx relay context add prod --ssh root@server
  agentmbx relay context use prod
  agentmbx relay status --context staging`,
	}, newContextAdd(e), newContextUse(e), newContextList(e), newContextRemove(e))
}

// changeContexts completes a command that changes the contexts file. change returns a summary.
func changeContexts(e cmdutil.Streams, cmd *cobra.Command, change func(all *config.Contexts, name string, f *cmdutil.ActionFlags) (string, error)) *cobra.Command {
	dryRun, asJSON := cmdutil.DryRunFlag(cmd), cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var result *cmdutil.Result
		if err := config.UpdateContexts(cmd.Context(), *dryRun, func(all *config.Contexts) error {
			text, err := change(all, cmp.Or(args...), &cmdutil.ActionFlags{DryRun: *dryRun})
			result = cmdutil.Lines(map[string]any{"name": cmp.Or(args...), "current": all.Current, "dry_run": *dryRun}, text)
			return err
		}); err != nil {
			return err
		}
		return result.Write(e, *asJSON)
	}
	return cmd
}

func newContextAdd(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a relay",
		Long: `Add a remote relay with --ssh, or with --url and --token-file. Add a local one with
--store-dir. The relay is not contacted: test it with "relay status --context NAME".

With --ssh, commands run your ssh, and agentmbx on the server. They use the store that
commands there use, unless --store-dir names another folder on the server.
With --url, the context stores the token file's path, so keep the file.`,
		Example: `  agentmbx relay context add prod --ssh root@server
  agentmbx relay context add staging --ssh ssh://ops@server:2222 --sudo
  agentmbx relay context add cloud --url https://relay.example:7375 --token-file prod.token
  agentmbx relay context add dev --store-dir ./data`,
		Args: cmdutil.NArgs(1, 1, "a name for the context"),
	}
	var c config.Context
	cmdutil.Word.FlagVar(cmd, &c.SSH, "ssh", "", "SSH `destination` of the relay's machine: [USER@]HOST or ssh://[USER@]HOST[:PORT]")
	cmd.Flags().BoolVar(&c.Sudo, "sudo", false, "with --ssh, run agentmbx on the server with sudo -n")
	cmdutil.Word.FlagVar(cmd, &c.URL, "url", "", "admin API `URL` of a remote relay")
	cmdutil.File.FlagVar(cmd, &c.TokenFile, "token-file", "", "`file` with the admin token")
	cmdutil.File.FlagVar(cmd, &c.CAFile, "ca-file", "", "PEM `file` of a private CA to trust instead of the system's")
	cmdutil.Folder.Unparsed().FlagVar(cmd, &c.StoreDir, "store-dir", "", "`folder` of a store on this machine or, with --ssh, on the server")
	return changeContexts(e, cmd, func(all *config.Contexts, name string, f *cmdutil.ActionFlags) (_ string, err error) {
		c.Name = name
		if cmd.Flags().Changed("ssh") { // even if it is empty, the folder is not on this machine
			c.SSHStoreDir, c.StoreDir = input.Trim(c.StoreDir), ""
		}
		for _, path := range []*string{&c.TokenFile, &c.CAFile, &c.StoreDir} {
			if *path != "" && err == nil {
				*path, err = config.ParsePath(*path)
			}
		}
		checkErr := c.Check()
		if err = cmp.Or(err, checkErr); err != nil {
			return "", errkind.Usage(fmt.Errorf("%w; see %s -h", err, cmd.CommandPath()))
		}
		if _, err := all.Find(name); err == nil {
			return "", errkind.Refused(fmt.Errorf("the context %s exists: choose another name, or run agentmbx relay context remove %[1]s", name))
		}
		all.List = append(all.List, c)
		_, err = connect.NewClient(c)
		if warning := api.URLWarning(c.URL); err == nil && warning != "" {
			fmt.Fprintln(e.Err, "warning:", warning)
		}
		return fmt.Sprintf("%s %s (%s); select it with: agentmbx relay context use %[2]s", f.Would("added", "add"), name, c.Location()), err
	})
}

func newContextUse(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "use [NAME]",
		Short: "Choose the relay that commands act on, in every shell",
		Example: `  agentmbx relay context use prod
  agentmbx relay context use --none`,
		Args: cmdutil.NArgs(0, 1, ""),
	}
	none := cmd.Flags().Bool("none", false, "use no context, so that commands act on the local store")
	return changeContexts(e, cmd, func(all *config.Contexts, name string, f *cmdutil.ActionFlags) (string, error) {
		if *none == (name != "") {
			return "", errkind.Usage(errors.New("give either the name of a context or --none"))
		}
		noteOverride(e)
		all.Current = name
		if *none {
			return f.Would("switched", "switch") + " to the local store", nil
		}
		c, err := all.Find(name)
		return fmt.Sprintf("%s to %s (%s)", f.Would("switched", "switch"), name, c.Location()), err
	})
}

func noteOverride(e cmdutil.Streams) {
	for _, name := range []string{config.EnvContext, config.EnvAdminURL} {
		if input.Trim(os.Getenv(name)) != "" {
			fmt.Fprintf(e.Err, "note: %s overrides the current context in this shell\n", name)
		}
	}
}

func newContextRemove(e cmdutil.Streams) *cobra.Command {
	return changeContexts(e, &cobra.Command{
		Use:     "remove NAME",
		Aliases: []string{"rm"},
		Short:   "Remove a context, but not its token or store",
		Example: `  agentmbx relay context remove staging`,
		Args:    cmdutil.NArgs(1, 1, "the name of a context"),
	}, func(all *config.Contexts, name string, f *cmdutil.ActionFlags) (string, error) {
		c, err := all.Find(name)
		all.List = slices.DeleteFunc(all.List, func(other config.Context) bool { return other == c })
		text := f.Would("removed ", "remove ") + name
		if all.Current == name { // it stays selected, so that no command falls back to a local store
			text += ", the current context: commands refuse until you run agentmbx relay context use"
		}
		return text, err
	})
}

// contextRow is an element of what "relay context list --json" prints.
type contextRow struct {
	config.Context
	Current bool   `json:"current"`
	Healthy *bool  `json:"healthy,omitempty"` // only with --health
	Problem string `json:"problem,omitempty"`
}

func newContextList(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the contexts, and optionally each relay's health",
		Example: `  agentmbx relay context list --health`,
	}
	health, asJSON := cmd.Flags().Bool("health", false, "ask each relay for its status, and exit with 5 unless all are healthy"), cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		all, err := config.ReadContexts()
		if err != nil {
			return err
		}
		noteOverride(e)
		if _, err := all.Find(all.Current); err != nil && all.Current != "" {
			fmt.Fprintf(e.Err, "warning: the current context %s does not exist: choose another with agentmbx relay context use\n", all.Current)
		}
		rows := make([]contextRow, len(all.List))
		var checks sync.WaitGroup
		for i, c := range all.List {
			rows[i] = contextRow{Context: c, Current: c.Name == all.Current}
			if *health {
				checks.Go(func() { rows[i].checkHealth(cmd.Context()) })
			}
		}
		checks.Wait()
		if i := slices.IndexFunc(rows, func(r contextRow) bool { return r.Problem != "" }); i >= 0 {
			err = errkind.Unhealthy(fmt.Errorf("%s is not healthy: see agentmbx relay status --context %[1]s", rows[i].Name))
		}
		return cmdutil.Render(rows, printContexts).FailWith(err).Write(e, *asJSON)
	}
	return cmd
}

func (r *contextRow) checkHealth(ctx context.Context) {
	var f StatusOutput
	c, err := connect.NewClient(r.Context)
	if err == nil {
		err = errors.Join(f.readFromClient(ctx, c), c.Close())
	}
	r.Healthy = &f.Healthy
	if err != nil {
		r.Problem = display.OneLine(err)
	}
}

func printContexts(e cmdutil.Streams, rows []contextRow) error {
	if len(rows) == 0 {
		return cmdutil.PrintLines(e.Out, "no contexts yet; see: agentmbx relay context add -h")
	}
	return cmdutil.PrintTable(e.Out, "NAME\tCURRENT\tRELAY\tHEALTH", rows, func(r contextRow) []string {
		health := "not checked"
		if r.Healthy != nil {
			health = cmp.Or(r.Problem, "healthy")
		}
		return []string{r.Name, cmdutil.YesNo(r.Current), r.Location(), health}
	})
}
