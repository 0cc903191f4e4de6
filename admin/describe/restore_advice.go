package describe

import (
	"cmp"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// identityFlag ends a restore command if the operator must supply the age identity.
const identityFlag = " --identity IDENTITY_FILE"

// RestartCommand returns the command that has a running relay restore a backup. selection is
// the flags that select that relay.
func RestartCommand(name, selection string) string {
	return join(" ", "agentmbx relay restore "+input.ShellQuote(name)+" --restart", selection)
}

// HowToRestore returns the command that restores m.File into the relay with the status st, and
// any other step that it takes. It depends on where the relay runs, not on where this process does.
func HowToRestore(st admin.Status, m backup.Manifest, selection string) (command, step string) {
	setup := cmp.Or(st.Setup, &admin.Setup{})
	switch {
	case setup.Railway && st.Backend == admin.BackendPostgreSQL:
		url := cmp.Or(m.Offsite, m.File)
		if !offsite.IsURL(url) {
			return "", "choose a backup in the bucket, because a new deployment cannot read this file: see docs/operate/replicas.md#on-railway"
		}
		return "railway variable set " + input.ShellQuote("MBX_RELAY_RESTORE_FROM="+url), "follow docs/operate/replicas.md#on-railway"
	case st.Backend == admin.BackendPostgreSQL:
		return m.Restore, "stop every replica and run the command on the machine of one"
	case !setup.RestoresByRestart:
		return m.Restore, "stop the relay and run this as the relay's user"
	}
	command = RestartCommand(m.File, selection)
	for _, c := range st.Conditions {
		if c.ID == health.StoreDamaged.ID {
			command += " --force"
			break
		}
	}
	if m.Encrypted && !setup.AgeIdentity {
		command += identityFlag
	}
	return command, ""
}
