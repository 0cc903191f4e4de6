package restore

import (
	"context"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestRestoreAlertCountsMailFromTheBucket(t *testing.T) {
	t.Parallel()
	var j job
	testkit.Contains(t, "without mail", j.restoreAlert(sqlite.MergeResult{}).Text, "the volume was empty; nothing was merged")
	testkit.Contains(t, "with mail", j.restoreAlert(sqlite.MergeResult{Mail: 3, OffsiteMail: 3}).Text, "the volume was empty; 3 waiting items came from the bucket")
}

func TestMailThatDoesNotFitMayComeFromTheBucket(t *testing.T) {
	t.Parallel()
	dir, file := t.TempDir(), t.TempDir()+"/backup.db"
	s := backuptest.FilledStore(t, dir)
	size := testkit.Must(folderOf(t, s).Create(t.Context(), s, file, nil)).Bytes
	backuptest.PutItem(t, s, backuptest.Key("beta").Public(), "large", 1<<20)
	record := testkit.Must(s.RevocationRecord(t.Context()))
	testkit.NoError(t, s.Close())
	for want, records := range map[string][]revocation.Record{
		"store: senders must resend that mail;":                     nil,
		"store: the running relay merges that mail from the bucket": {record},
	} {
		o := besideStore(t, copyDir(t, dir), file)
		o.Free = freeBeside(size + journalEstimate + space.Reserved(0))
		o.Access = func(context.Context, store.Info) ([]revocation.Record, error) { return records, nil }
		testkit.Contains(t, "the warnings", strings.Join(testkit.Must(previewRestore(t.Context(), o)).Warnings, "\n"), want)
	}
}
