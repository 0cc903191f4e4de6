package restore

import (
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestMarkLeftOutMailFollowsTheRelayLog(t *testing.T) {
	t.Parallel()
	storeDir := t.TempDir()
	dir := filepath.Join(storeDir, rollback.FolderName)
	mustMkdir(t, dir)
	const withMail, undone = "relay-20200101T000000Z-a.db", "relay-20220101T000000Z-c.db"
	for _, name := range []string{withMail, undone} {
		backuptest.WriteFile(t, filepath.Join(dir, name), []byte("12345"))
	}
	marks := func() []int64 {
		return []int64{rollback.ReadMailMark(filepath.Join(dir, withMail)), rollback.ReadMailMark(filepath.Join(dir, undone))}
	}
	receipts := []Receipt{{Source: undone}, {Rollback: undone, NewerMail: 3}, {Rollback: "/elsewhere/" + withMail, NewerMail: 70}}
	testkit.NoError(t, MarkLeftOutMail(storeDir, receipts[1:2]))
	testkit.EqualSlices(t, "marks before the undo", marks(), []int64{0, 3})
	testkit.NoError(t, MarkLeftOutMail(storeDir, receipts))
	testkit.EqualSlices(t, "marks after the undo", marks(), []int64{70, 0})
}
