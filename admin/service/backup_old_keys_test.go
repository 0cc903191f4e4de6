package service_test

import (
	"encoding/json"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestPruneOldKeysDeletesOnlyWhatWasConfirmed(t *testing.T) {
	t.Parallel()
	old, current := testkit.AgeIdentity(), testkit.AgeIdentity()
	var folder *backup.Folder
	r := newRig(t, func(o *service.Options) {
		folder, o.Identities = o.Backups, []age.Identity{current}
		folder.Keep, folder.Recipients = 5, []age.Recipient{current.Recipient()}
	})
	earlier := *folder
	earlier.Recipients = []age.Recipient{old.Recipient()}
	first := testkit.Must(earlier.Create(t.Context(), r.SQLite, "", nil))
	second := testkit.Must(earlier.Create(t.Context(), r.SQLite, "", nil))
	r.Clock.Advance(time.Minute)
	var drilled backup.Manifest
	testkit.NoError(t, json.Unmarshal(r.MustRunJob(admin.JobBackup, nil).Result, &drilled))
	r.MustRunJob(admin.JobDrill, nil)

	a := admin.PruneOldKeysAction{Action: admin.Action{Actor: "test"}, Paths: []string{first.File, drilled.File}}
	for _, limited := range []admin.API{admin.ReadOnly(r.Local), admin.WithBackupAccess(r.Local)} {
		if _, err := limited.PruneOldKeys(t.Context(), a); !errors.Is(err, errkind.ErrRefused) {
			t.Errorf("without full access: got %v; want a refusal", err)
		}
	}
	result := testkit.Must(r.PruneOldKeys(t.Context(), a))
	if got := backup.RemovedPaths(result.Decisions); !slices.Equal(got, []string{first.File}) || len(result.Decisions) != 2 {
		t.Errorf("got %+v; want the first backup removed, and the second kept", result.Decisions)
	}

	testkit.NoError(t, os.WriteFile(drilled.File, make([]byte, drilled.Bytes), 0o600))
	a.Paths = []string{second.File}
	if _, err := r.PruneOldKeys(t.Context(), a); !errors.Is(err, backup.ErrBad) {
		t.Errorf("after damage to the drilled backup: got %v; want %v", err, backup.ErrBad)
	}
	testkit.Must(os.Stat(second.File))
}
