package connect

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// commandName returns the words after "agentmbx relay".
func commandName(cmd *cobra.Command) string {
	return strings.Join(strings.Fields(cmd.CommandPath())[2:], " ")
}

// mayMeanStore reports whether a script that sets both MBX_ADMIN_URL and a store's variable may
// mean the store with this command line.
func mayMeanStore(cmd *cobra.Command, args []string) bool {
	if slices.ContainsFunc(remoteFlags, cmd.Flags().Changed) {
		return false
	}
	switch commandName(cmd) {
	case "restore", "config show":
		return true
	case "backup":
		return len(args) > 0
	}
	return cmd.Flag("url") == nil
}

// checkURLVariable refuses to choose between the relay at url, which MBX_ADMIN_URL names, and
// a store that other variables name.
func checkURLVariable(cmd *cobra.Command, args []string, url string) error {
	variables := storeVariables()
	if len(variables) == 0 || !mayMeanStore(cmd, args) {
		return nil
	}
	store, forStore := "a database", "unset "+config.EnvAdminURL
	if databaseVariable() == "" {
		store, forStore = "the store in "+getenv(envStoreDir), "give --store-dir or "+forStore
	}
	forRemote := "give --url"
	if cmd.Flag("url") == nil {
		forRemote = "run this command on its own machine"
	}
	return errkind.Usage(fmt.Errorf("%s selects the relay at %s, but %s selects %s: for that store, %s; for the remote relay, %s",
		config.EnvAdminURL, url, strings.Join(variables, " with "), store, forStore, forRemote))
}

// checkConfigFile refuses a --config file that selects the store in dir, if MBX_RELAY_DIR would
// replace that with another. It allows a store_dir without a store, because "relay serve" may
// run with the same file and variable. Only a restore can still mean such a folder.
func checkConfigFile(cmd *cobra.Command, dir string) error {
	name, other := commandName(cmd), getenv(envStoreDir)
	describesServe := name == "config show" || name == "config check" // they report the override
	if dir == "" || other == "" || isPath(other, dir) || describesServe {
		return nil
	}
	if exists, err := sqlite.Exists(dir); err == nil && !exists && name != "restore" {
		return nil
	}
	return errkind.Usage(fmt.Errorf("--config selects the store in %s, but %s selects the one in %s: unset %[2]s, or give --store-dir", dir, envStoreDir, other))
}

// CheckFolder refuses settings whose database, from a variable, would take the place of the
// SQLite store that a flag selects. It allows a replica's folder, which has no store of its own
// in use. r has just read s.
func CheckFolder(cmd *cobra.Command, r *config.Reader, s config.Settings) error {
	variables := r.Given(config.EnvDatabaseURL)
	if len(variables) == 0 || !hasStoreFlag(cmd) {
		return nil
	}
	if exists, _ := sqlite.Exists(s.StoreDir); !exists { // a replica's folder may be inaccessible
		return nil
	}
	location := storage.Locate(s)
	if running, err := location.FindRelay(cmd.Context()); err != nil || running.ServesStore {
		return err
	}
	if exists, err := location.Available(cmd.Context()); err != nil || !exists {
		return err
	}
	return errkind.Usage(fmt.Errorf("%s has an SQLite store, but %s selects a database that has a store too: for the folder's store, unset %[2]s; for the database, name the folder in %s instead",
		s.StoreDir, variables[0], envStoreDir))
}

// CheckSocket returns an error if a variable selects a database, and the relay on the admin socket
// serves another store, as it may in a shared default folder. r has just read s.
func CheckSocket(cmd *cobra.Command, r *config.Reader, s config.Settings) error {
	variables := r.Given(config.EnvDatabaseURL)
	if len(variables) == 0 || hasStoreFlag(cmd) {
		return nil
	}
	if running, err := storage.Locate(s).FindRelay(cmd.Context()); err != nil || !running.HasOtherURL {
		return err
	}
	return daemon.WithService(cmd.Context(), cmdutil.Streams{Err: cmd.ErrOrStderr()}, s, func(svc admin.API) error {
		if Running(svc) {
			return nil
		}
		return errkind.NotFound(fmt.Errorf("the relay in %s does not serve the database in %s: give --store-dir with the folder of the relay that you mean", s.StoreDir, variables[0]))
	})
}

// hasStoreFlag reports whether a flag selects the store's folder.
func hasStoreFlag(cmd *cobra.Command) bool {
	_, inConfig := configStore(cmd)
	return inConfig || cmd.Flags().Changed("store-dir")
}

func conflictError(from, variable string) error {
	return errkind.Usage(fmt.Errorf("%s and %s both select a relay: unset %[2]s, or give --store-dir or --url", from, variable))
}
