package connect

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
)

// Before 0.8.0, only "relay admin" and "config reload" read MBX_ADMIN_URL, so a script may set
// it beside a variable that names the store. Its other commands use that store wherever they
// cannot use the remote relay.

// These commands have --url, but ignored MBX_ADMIN_URL before 0.8.0.
var (
	formerlyLocalReads  = []string{"status", "log", "backups", "config show"}
	formerlyLocalWrites = []string{"backup", "backups prune", "verify", "drill", "restore", "rotate-epoch"}
)

// probeTimeout limits the request that tests a remote relay.
const probeTimeout = 12 * time.Second

// commandName returns the words after "agentmbx relay".
func commandName(cmd *cobra.Command) string {
	return strings.Join(strings.Fields(cmd.CommandPath())[2:], " ")
}

// fallbackVariable returns the variable that names the store which cmd may use instead of the
// relay in MBX_ADMIN_URL, or "".
func fallbackVariable(cmd *cobra.Command) string {
	if getenv(config.EnvAdminURL) == "" || getenv(config.EnvContext) != "" {
		return ""
	}
	if slices.ContainsFunc([]string{"context", "url", "store-dir", "token-file", "ca-file", "replaced"}, cmd.Flags().Changed) {
		return ""
	}
	if cmd.Flags().Changed("config") && namesStore(flagValue(cmd, "config")) {
		return ""
	}
	if cmd.Flag("url") != nil && !slices.Contains(slices.Concat(formerlyLocalReads, formerlyLocalWrites), commandName(cmd)) {
		return ""
	}
	if name := databaseVariable(); name != "" || getenv("MBX_RELAY_DIR") == "" {
		return name
	}
	return "MBX_RELAY_DIR"
}

// runWithFallback runs cmd on the relay in MBX_ADMIN_URL or, if that cannot work, on the store
// that variable names. A refusal by the relay itself, or an unknown outcome, is final.
func runWithFallback(cmd *cobra.Command, args []string, variable string, onRemote, onStore func() error) error {
	obstacle := findObstacle(cmd, args)
	if obstacle == "" {
		err := onRemote()
		if !isLocalFileError(cmd, args, err) {
			return err
		}
		obstacle = "the remote relay cannot check this machine's file"
		if err := cmd.Flags().Set("url", ""); err != nil {
			return err
		}
		cmdutil.SetRelay(cmd, "")
	}
	note := "using the store that " + variable + " names instead of " + config.EnvAdminURL + ": " + obstacle
	PrintNote(cmd, note)
	err := onStore()
	if err == nil && printsJSON(cmd) { // there is no JSON error that the note could spoil
		cmd.PrintErrln("note:", cmdutil.Printable(note))
	}
	return err
}

// findObstacle returns why cmd cannot use the relay in MBX_ADMIN_URL, or "".
func findObstacle(cmd *cobra.Command, args []string) string {
	name := commandName(cmd)
	switch {
	case cmd.Flag("url") == nil:
		return "this command works only on a relay's own machine"
	case name == "restore": // a variable must not redirect it
		return "to restore a remote relay, give --url or --context"
	case name == "config show": // scripts rely on it to show this shell's settings
		return "for a remote relay's settings, give --url or --context"
	case name == "backup" && len(args) > 0:
		return "to download a remote relay's backup to FILE, give --url or --context"
	case cmd.Flags().Changed("config"), cmd.Flags().Changed("backup-dir"):
		return "--config and --backup-dir apply only to a local store"
	}
	c, err := (&Target{cmd: cmd, remote: config.Context{URL: getenv(config.EnvAdminURL)}}).remoteClient()
	if err != nil {
		return cmdutil.OneLine(err)
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), probeTimeout)
	defer cancel()
	status, err := c.Status(ctx)
	switch {
	case errors.Is(err, admin.ErrRefused):
		return cmdutil.OneLine(err)
	case errors.Is(err, api.ErrNotRunning) && name != "status": // for status, that is the result
		return cmdutil.OneLine(err)
	case status.MayBackUp && slices.Contains([]string{"backup", "drill"}, name):
	case status.ReadOnly && slices.Contains(formerlyLocalWrites, name):
		return "the admin token is read-only"
	}
	return "" // the command reports any other error itself
}

// isLocalFileError reports whether a remote relay refused to check a file that is on this machine.
func isLocalFileError(cmd *cobra.Command, args []string, err error) bool {
	checksFile := slices.Contains([]string{"verify", "drill"}, commandName(cmd))
	if !checksFile || cmd.Flags().Changed("upload") {
		return false
	}
	if !slices.Contains([]errkind.Kind{errkind.KindUsage, errkind.KindRefused, errkind.KindNotFound}, errkind.Of(err)) {
		return false
	}
	return slices.ContainsFunc(append([]string{flagValue(cmd, "identity")}, args...), func(path string) bool {
		_, err := os.Stat(path)
		return err == nil
	})
}
