package describe

import (
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestHowToRestore(t *testing.T) {
	const restart = "agentmbx relay restore /b/x.db --restart --context prod"
	complete := &admin.Setup{RestoresByRestart: true, AgeIdentity: true}
	hosted := admin.Status{Backend: admin.BackendPostgreSQL, Setup: &admin.Setup{Railway: true}}
	for name, tt := range map[string]struct {
		status                 admin.Status
		offsite, command, step string
	}{
		"running":             {status: admin.Status{Setup: complete}, command: restart},
		"without an identity": {status: admin.Status{Setup: &admin.Setup{RestoresByRestart: true}}, command: restart + identityFlag},
		"damaged":             {status: admin.Status{Setup: complete, Conditions: []admin.Condition{{ID: "store-damaged"}}}, command: restart + " --force"},
		"an older release":    {status: admin.Status{Setup: &admin.Setup{}}, command: "offline", step: "stop the relay"},
		"replicas":            {status: admin.Status{Backend: admin.BackendPostgreSQL}, command: "offline", step: "stop every replica"},
		"replicas on Railway": {hosted, "s3://b/x.db", "railway variable set MBX_RELAY_RESTORE_FROM=s3://b/x.db", "#on-railway"},
		"a replica's file":    {status: hosted, step: "choose a backup in the bucket"},
	} {
		command, step := HowToRestore(tt.status, backup.Manifest{File: "/b/x.db", Offsite: tt.offsite, Encrypted: true, Restore: "offline"}, "--context prod")
		testkit.Equal(t, name, command, tt.command)
		testkit.Contains(t, name, step, tt.step)
	}
}
