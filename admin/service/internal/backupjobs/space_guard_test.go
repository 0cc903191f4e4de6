package backupjobs

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestGuardReadsAPendingBackupOnceASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reads, state := 0, jobs.State{Wanted: whyRestored}
		g := spaceGuard{folder: &folder{env: new(env)}}
		g.BackupState = func(context.Context) (*jobs.State, error) {
			reads++
			return &state, nil
		}
		for range 20 {
			testkit.Equal(t, "pending", g.awaitsBackup(t.Context()), true)
			testkit.NoError(t, backoff.Sleep(t.Context(), shortestPause))
		}
		testkit.Equal(t, "reads", reads, 2)
		state.Wanted = ""
		testkit.Equal(t, "pending after the backup", g.awaitsBackup(t.Context()), false)
	})
}
