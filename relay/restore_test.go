package relay_test

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// What a restore may have besides the backup.
const (
	withOldStore     = "store"
	withDamagedStore = "damaged store"
	withRecord       = "access record"
	withNothing      = "nothing"
)

var restoreSources = []string{withOldStore, withDamagedStore, withRecord, withNothing}

// snapshot copies the store as a backup does.
func (r *rig) snapshot() (path string) {
	path = filepath.Join(r.t.TempDir(), sqlite.FileName)
	ok(r.t, "copy", r.store.Copy(r.t.Context(), path, sqlite.CopyOptions{}))
	return path
}

// restore restarts the relay on a copy of a snapshot, and returns the warnings of the
// restore. It merges the source and any older records.
func (r *rig) restore(snapshot, source string, records ...sqlite.Access) string {
	r.t.Helper()
	ctx, current := r.t.Context(), ""
	renewal := sqlite.Renewal{Epoch: r.epoch() + "+", At: r.clock.Now(), Access: records}
	switch source {
	case withOldStore:
		current = r.snapshot()
	case withDamagedStore:
		renewal.Salvage = must(sqlite.OpenSalvage(ctx, r.snapshot(), r.clock.Now(), func(sqlite.Signed) error { return nil }))
		defer renewal.Salvage.Close()
	case withRecord:
		renewal.Access = append(records, must(r.store.Access(ctx)))
	}
	r.close()
	r.dir = r.t.TempDir()
	path := filepath.Join(r.dir, sqlite.FileName)
	ok(r.t, "copy", os.WriteFile(path, must(os.ReadFile(snapshot)), 0o600))
	done := must(sqlite.Renew(ctx, path, current, renewal))
	r.open()
	return strings.Join(done.Warnings, "\n")
}
