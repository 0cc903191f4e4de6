// Command agentmbx is a mail host for agents, a relay between hosts, and their tools.
package main

import (
	"os"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/buildinfo"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// version is set in a release with -ldflags "-X main.version=1.2.3".
var version string

func main() {
	buildinfo.SetVersion(version)
	os.Exit(cli.Main(cmdutil.SignalContext(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
}
