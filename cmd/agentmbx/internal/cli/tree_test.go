package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/ssh"
)

// eachOperatorCommand calls f for the commands under "relay", apart from a host's and those
// that only print help. It also skips the server's end of an SSH context. path omits "agentmbx relay".
func eachOperatorCommand(t *testing.T, f func(t *testing.T, cmd *cobra.Command, path string)) {
	eachCommand(t, func(t *testing.T, cmd *cobra.Command) {
		path, ok := strings.CutPrefix(cmd.CommandPath(), "agentmbx relay ")
		if ok && path != ssh.Command && cmd.Flag("home") == nil && (cmd.HasFlags() || !cmd.HasSubCommands()) {
			f(t, cmd, path)
		}
	})
}

func TestEveryChangeHasADryRun(t *testing.T) {
	// These only read, check, or write a new file for the caller. A group lists its subject.
	verbs := strings.Fields("list show status log check verify drill download profile token keygen serve overview stats replicas trace runs pending support-bundle key-state")
	eachOperatorCommand(t, func(t *testing.T, cmd *cobra.Command, path string) {
		if cmd.Flag("dry-run") == nil && !cmd.HasSubCommands() && !slices.Contains(verbs, cmd.Name()) && path != "admin drills run" {
			t.Error("add --dry-run, or list the command here if it changes nothing")
		}
	})
}
