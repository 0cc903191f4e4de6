package connect

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

const envStoreDir = "MBX_RELAY_DIR"

// The flags that apply only to a remote relay, or only to a local store.
var (
	remoteFlags = []string{"token-file", "ca-file"}
	localFlags  = []string{"config", "backup-dir"}
)

// AddSelection adds --context to every command under cmd that has --store-dir, apart from
// those under except. Before such a command runs, the selected relay is written into its
// flags. One without --url is refused if that relay is remote, so no command can ignore the
// selection. The exception is --railway, which acts on the linked service.
func AddSelection(cmd *cobra.Command, except ...*cobra.Command) {
	if slices.Contains(except, cmd) {
		return
	}
	for _, c := range cmd.Commands() {
		AddSelection(c, except...)
	}
	if cmd.Flags().Lookup("store-dir") == nil {
		return
	}
	cmdutil.Word.Flag(cmd, "context", "", "`name` of the relay's context, instead of the current one (or set "+config.EnvContext+")")
	run := cmd.RunE
	cmd.RunE = func(called *cobra.Command, args []string) error {
		if !cmd.Flags().Changed("context") && flagValue(cmd, "railway") == "true" {
			return run(called, args)
		}
		c, from, err := selectRelay(cmd)
		if err != nil {
			return err
		}
		if err := applySelection(cmd, args, c, from); err != nil {
			return err
		}
		if c.SSH != "" {
			err = runOverSSH(called.Context(), cmd, c.Server(), func() error { return run(called, args) })
		} else {
			err = run(called, args)
		}
		if cmd.Flag("url") != nil && cmd.Name() != "restore" { // a restore or a rekey has its own advice
			err = api.ExplainOutcome(err)
		}
		return explainNoStore(cmd, err)
	}
}

// HasSelection reports whether a variable or the current context selects a relay for the
// operator's commands. An unreadable contexts file counts, and those commands report it.
func HasSelection() bool {
	if getenv(config.EnvContext) != "" || getenv(config.EnvAdminURL) != "" || len(storeVariables()) > 0 {
		return true
	}
	all, err := config.ReadContexts()
	return err != nil || all.Current != ""
}

// PrintNote prints on stderr, unless a program may read a JSON error there.
func PrintNote(cmd *cobra.Command, text string) {
	if !printsJSON(cmd) {
		cmd.PrintErrln("note:", cmdutil.Printable(text))
	}
}

func printsJSON(cmd *cobra.Command) bool {
	return flagValue(cmd, "json") == "true" || flagValue(cmd, "json-lines") == "true"
}

// flagValue returns the value of a flag that was set, or "".
func flagValue(cmd *cobra.Command, name string) string {
	if !cmd.Flags().Changed(name) {
		return ""
	}
	return cmd.Flag(name).Value.String()
}

// applySelection sets the flags of cmd to the relay c, which from has selected. --url marks any remote
// relay, even one that is reached by SSH.
func applySelection(cmd *cobra.Command, args []string, c config.Context, from string) (err error) {
	flags, unusable, kind := cmd.Flags(), remoteFlags, "a remote relay: add --url or set "+config.EnvAdminURL
	if c.URL != "" {
		if err := api.CheckURL(c.URL); err != nil {
			return errkind.Usage(fmt.Errorf("%s: %w", from, err))
		}
		if from == config.EnvAdminURL {
			if err := checkURLVariable(cmd, args, c.URL); err != nil {
				return err
			}
		}
	}
	if i := slices.IndexFunc(remoteFlags, flags.Changed); i >= 0 && c.SSH != "" {
		return errkind.Usage(fmt.Errorf("--%s applies only to a URL, but %s selects a relay by SSH: omit it", remoteFlags[i], from))
	}
	if c.RemoteURL() != "" {
		if flags.Lookup("url") == nil {
			return errkind.Refused(fmt.Errorf("%s selects the relay at %s, but this command works only on a relay's own machine: run it there, or give --store-dir for a store on this machine", from, c.RemoteURL()))
		}
		unusable, kind = localFlags, "a local store, but "+from+" selects a remote relay: omit it, or use --store-dir"
	}
	if i := slices.IndexFunc(unusable, flags.Changed); i >= 0 {
		return errkind.Usage(fmt.Errorf("--%s applies only to %s", unusable[i], kind))
	}
	if c.StoreDir != "" && databaseVariable() != "" {
		return conflictError(from, databaseVariable())
	}
	for name, value := range map[string]string{"context": c.Name, "url": c.RemoteURL(), "token-file": c.TokenFile, "ca-file": c.CAFile, "store-dir": c.StoreDir} {
		if value != "" && !flags.Changed(name) {
			err = errors.Join(err, flags.Set(name, value))
		}
	}
	if c.Location() != "" {
		cmdutil.SetRelay(cmd, c.Location())
		if flags.Lookup("dry-run") != nil && flagValue(cmd, "json") != "true" { // not every change asks for confirmation
			cmdutil.PrintRelay(cmd)
		}
	}
	return err
}

// selectRelay implements the order of precedence in docs/reference/admin.md. It returns the relay and
// what selected it, or a zero context if the command's settings locate the store.
func selectRelay(cmd *cobra.Command) (c config.Context, from string, err error) {
	given := slices.DeleteFunc([]string{"context", "url", "store-dir"}, func(name string) bool { return !cmd.Flags().Changed(name) })
	configDir, inConfig := configStore(cmd)
	if inConfig {
		given = append(given, "config")
	}
	name, url := getenv(config.EnvContext), getenv(config.EnvAdminURL)
	switch {
	case slices.Equal(given, []string{"context", "store-dir"}):
		PrintNote(cmd, "--store-dir overrides --context")
		cmd.Flag("context").Changed = false // so that nothing names the context
		return c, "", nil
	case len(given) > 1:
		return c, "", errkind.Usage(fmt.Errorf("--%s cannot be combined with --%s: choose a remote relay or a local store", given[0], given[1]))
	case slices.Contains(given, "store-dir"):
		return c, "", nil
	case inConfig:
		return c, "", checkConfigFile(cmd, configDir)
	case len(given) == 1:
		name, url, from = flagValue(cmd, "context"), flagValue(cmd, "url"), "--"+given[0]
		if name+url == "" {
			return c, "", errkind.Usage(fmt.Errorf("%s is empty: give it a value or omit it", from))
		}
	case name != "" && url != "":
		return c, "", conflictError(config.EnvContext, config.EnvAdminURL)
	}
	if url != "" {
		return config.Context{URL: url}, cmp.Or(from, config.EnvAdminURL), nil
	}
	all, err := config.ReadContexts()
	if err != nil {
		return c, "", err
	}
	if name == "" {
		return selectCurrent(cmd, all)
	}
	from = cmp.Or(from, config.EnvContext)
	if c, err = all.Find(name); err != nil {
		err = fmt.Errorf("%s: %w", from, err)
	}
	return c, from, err
}

// selectCurrent is the last step of selectRelay. A script may rely on a variable that locates
// a store, and the operator on the current context, so neither overrides the other.
func selectCurrent(cmd *cobra.Command, all config.Contexts) (c config.Context, from string, err error) {
	dir, database := getenv(envStoreDir), databaseVariable()
	if all.Current == "" {
		if dir+database == "" && config.SudoUserHasContext() {
			err = errkind.Refused(errors.New("your current context does not apply under sudo: run the command without sudo, or give --store-dir"))
		} else if dir+database == "" && len(all.List) > 0 {
			cmdutil.Annotate(cmd, noContextSelected)
			PrintNote(cmd, "no context is selected, so this uses the store on this machine: for another relay, add --context")
		}
		return c, "", err
	}
	from = "the current context " + all.Current
	switch c, err = all.Find(all.Current); {
	case err != nil:
		err = errkind.NotFound(fmt.Errorf("%s does not exist: choose another with agentmbx relay context use", from))
	case database != "":
		err = conflictError(from, database)
	case dir != "" && !isPath(dir, c.StoreDir):
		err = conflictError(from, envStoreDir)
	}
	return c, from, err
}

// isPath reports whether a variable's value names dir, which is absolute.
func isPath(value, dir string) bool {
	path, err := config.ParsePath(value)
	return err == nil && path == filepath.Clean(dir)
}

// configStore reports whether the file in --config selects the store, and returns its folder.
// An unreadable file or an invalid folder counts, with dir "", so that the command reports it.
func configStore(cmd *cobra.Command) (dir string, selects bool) {
	if !cmd.Flags().Changed("config") || cmd.Flags().Changed("store-dir") {
		return "", false
	}
	path, pathErr := input.Path(flagValue(cmd, "config"))
	b, err := safefile.Read(path, maxFile)
	if pathErr != nil || err != nil {
		return "", true
	}
	text, selects := config.StoreDirIn(b)
	if dir, err = config.ParsePath(text); err != nil {
		return "", selects
	}
	return dir, selects
}

// storeVariables returns the variables that are set and select a store.
func storeVariables() (names []string) {
	if name := databaseVariable(); name != "" {
		names = append(names, name)
	}
	if getenv(envStoreDir) != "" {
		names = append(names, envStoreDir)
	}
	return names
}

// databaseVariable returns the variable that selects a database, or "" if none is set.
func databaseVariable() string {
	for _, name := range []string{config.EnvDatabaseURL, config.EnvDatabaseURL + "_FILE"} {
		if getenv(name) != "" {
			return name
		}
	}
	return ""
}

func getenv(name string) string { return input.Trim(os.Getenv(name)) }
