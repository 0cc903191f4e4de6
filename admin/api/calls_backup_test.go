package api

import (
	"context"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

type withFormerBackup struct{ admin.API }

func (withFormerBackup) Backups(context.Context) ([]backup.Entry, error) {
	return []backup.Entry{{Ours: true, Verified: true, FormerKey: true}}, nil
}

// A client before 0.13.0 would otherwise take it for the latest backup.
func TestOlderClientsDoNotCountABackupFromBeforeARekey(t *testing.T) {
	c := inProcessClient(withFormerBackup{})
	if sent := testkit.Must(c.invoke(t.Context(), backups, noArgs{}))[0]; sent.Ours || sent.Verified || sent.Problem == "" {
		t.Errorf("the response has %+v; want a backup that is neither ours nor verified", sent)
	}
	if e := testkit.Must(c.Backups(t.Context()))[0]; !e.Ours || !e.Verified || !e.FormerKey || e.Problem != "" {
		t.Errorf("got %+v; want a verified backup of a former key", e)
	}
}
