package backupcmd

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/input"
)

// selectionFlags returns the flags that select the relay of cmd in another command.
func selectionFlags(cmd *cobra.Command, target *connect.Target, storeDir string) string {
	if !target.Remote() {
		return "--store-dir " + input.ShellQuote(storeDir)
	}
	selectors := []string{"url", "token-file", "ca-file"}
	if target.Context() != "" {
		selectors = []string{"context"}
	}
	var flags []string
	for _, name := range selectors {
		if value := cmd.Flag(name).Value.String(); value != "" {
			flags = append(flags, "--"+name, input.ShellQuote(value))
		}
	}
	return strings.Join(flags, " ")
}

// restoreAdvice says how to restore a new backup. It is only for text: the command in a manifest
// stays the one for a stopped relay, which scripts and older releases run.
type restoreAdvice struct{ command, step string }

// adviseRestore returns the advice for the backup m, which the relay knows as path.
func adviseRestore(ctx context.Context, svc admin.API, m backup.Manifest, path, selection string) (a restoreAdvice) {
	status, err := svc.Status(ctx)
	if err != nil {
		return restoreAdvice{m.Restore, "see agentmbx relay restore -h; the relay's status is unknown: " + cmdutil.OneLine(err)}
	}
	if status.Setup == nil { // no relay is running
		return restoreAdvice{command: m.Restore}
	}
	m.File = path
	a.command, a.step = describe.HowToRestore(status, m, selection)
	return a
}

// describe returns the facts of m, with the advice in place of its restore command.
func (a restoreAdvice) describe(m backup.Manifest) describe.Facts {
	m.Restore = a.command
	facts := cmdutil.Describer().Manifest(m, cmdutil.Version)
	if a.step != "" {
		facts = append(facts, describe.Fact{Label: "to restore", Value: a.step})
	}
	return facts
}
