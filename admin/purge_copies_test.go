package admin_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

func TestPurgeNamesTheUpgradeCopies(t *testing.T) {
	t.Parallel()
	var path string
	r := newRig(t, func(o *admin.Options) {
		path = filepath.Join(o.Backups.StoreDir, sqlite.UpgradeCopyPrefix+"schema6-0.db")
	})
	r.enrolIn("acme", "a1")
	noErrors(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600), os.Chtimes(path, r.clock(), r.clock())))
	got := r.change(r.PurgeAccount, "acme").Account.Remains.Backups
	if len(got) != 1 || got[0].Path != path || got[0].Expiry() != "until you delete it" {
		t.Errorf("got %+v; want %s, until it is deleted", got, path)
	}
}
