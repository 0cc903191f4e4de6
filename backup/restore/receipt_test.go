package restore

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestRestoreNamesLostHosts(t *testing.T) {
	t.Parallel()
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "backup.db")
	s := backuptest.FilledStore(t, dir)
	testkit.Must(folderOf(t, s).Create(t.Context(), s, file, nil))
	var names []string
	backuptest.Update(t, s, func(tx store.Tx) error {
		for i := range 25 {
			name := fmt.Sprintf("build-%02d", i)
			names = append(names, name)
			if err := tx.PutEnrolment(store.Enrolment{Key: backuptest.Key(name).Public(), Name: name, AuthorizedBy: "test", EnrolledAt: backuptest.Day0}); err != nil {
				return err
			}
		}
		_, err := tx.Revoke(backuptest.Key(names[0]).Public(), backuptest.Day0)
		return err
	})
	r, err := restoreInto(t, copyDir(t, dir), file, nil)
	testkit.NoError(t, err)
	if want := names[1:21]; *r.LostHosts != 24 || !slices.Equal(r.LostHostNames, want) {
		t.Errorf("got %d hosts, %q; want the 24 that are not revoked, and %q", *r.LostHosts, r.LostHostNames, want)
	}
}
