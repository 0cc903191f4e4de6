package backupcmd

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// restoreAdvice says how to restore a new backup. It is only for text: the command in a manifest
// stays the one for a stopped relay, which scripts and older releases run.
type restoreAdvice struct{ command, step string }

// adviseRestore returns the advice for the backup m, which the relay knows as path.
func adviseRestore(ctx context.Context, svc admin.API, m backup.Manifest, path, selection string) (a restoreAdvice) {
	status, err := svc.Status(ctx)
	if err != nil {
		return restoreAdvice{m.Restore, "see agentmbx relay restore -h; the relay's status is unknown: " + display.OneLine(err)}
	}
	if status.Setup == nil { // no relay is running
		return restoreAdvice{command: m.Restore}
	}
	if status.ReadOnly {
		return restoreAdvice{step: "use a token with full access: see agentmbx relay restore -h"}
	}
	m.File = path
	a.command, a.step = describe.HowToRestore(status, m, selection)
	return a
}

// describe returns the facts of m, with the advice in place of its restore command.
func (a restoreAdvice) describe(m backup.Manifest) describe.Facts {
	m.Restore = a.command
	facts := cmdutil.Describer().Manifest(m)
	if a.step != "" {
		facts = append(facts, describe.Fact{Label: "to restore", Value: a.step})
	}
	return facts
}
