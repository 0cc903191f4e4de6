// Package relaycmd implements the commands that run and maintain a relay.
package relaycmd

import (
	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/daemon"
)

func NewServe(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run the relay",
		Long: `Run the relay on one store until it is stopped. "relay init" prepares the settings of a
private relay.

The relay key comes from MBX_RELAY_KEY, or else from relay.key in the store's folder,
which the first start generates. On SIGTERM or an interrupt, the relay ends long polls,
finishes the requests in progress and exits with 0; a second signal ends it immediately.
SIGHUP reloads the settings: see "relay config reload".

With MBX_RELAY_DATABASE_URL and MBX_RELAY_KEY, the store is a PostgreSQL database,
and any number of replicas can serve it. The store's folder then holds only the admin
socket, temporary files and local backups.`,
		Example: `  agentmbx relay serve --store-dir ./data
  agentmbx relay serve --bind 0.0.0.0 --port 7374 --trust-proxy=xff`,
	}
	r := bindServeFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := r.BecomeServiceUser(); err != nil {
			return err
		}
		return daemon.Run(cmd.Context(), e, r)
	}
	return cmd
}

// serveSettings are the settings that have flags, apart from the store's folder.
var serveSettings = []string{"port", "bind", "tls-cert", "tls-key", "trust-proxy", "public-url", "backup-dir", "init", "memory"}

func bindServeFlags(cmd *cobra.Command) *config.Reader {
	return config.Bind(cmd, append([]string{"store-dir"}, serveSettings...)...)
}
