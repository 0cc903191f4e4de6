package sqlite

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const schema6 = "testdata/schema_006.sql"

// storeWithWAL returns a store of a dump as a kill leaves it, with query only in its WAL.
func storeWithWAL(t *testing.T, dump, query string) (dir string) {
	t.Helper()
	from := filepath.Join(restoreDump(t, dump), FileName)
	c, err := dbfile.Open(from, "rw", nil)
	if err != nil {
		t.Fatal(err)
	}
	_, err = c.Exec(query)
	dir = t.TempDir()
	for _, suffix := range []string{"", "-wal"} {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, FileName+suffix), readFile(t, from+suffix), 0o600))
	}
	if err := errors.Join(err, c.Close()); err != nil {
		t.Fatal(err)
	}
	return dir
}

func upgradeCopies(t *testing.T, dir string, want int) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "rollback", "*"))
	if err != nil || len(paths) != want {
		t.Fatalf("got copies %q, %v; want %d", paths, err, want)
	}
	return paths
}

// wantCopyOf checks that data is a sealed store file with the rows in before.
func wantCopyOf(t *testing.T, data []byte, schema int, before map[string]rowsOf) {
	t.Helper()
	var seal Checksum
	_, _ = seal.Write(data)
	if sealed, whole := seal.Verify(); !sealed || !whole {
		t.Errorf("got checksum present %v, right %v; want both", sealed, whole)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, FileName), data, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := openFile(t, filepath.Join(dir, FileName)).Info().Schema; got != schema {
		t.Errorf("got a copy with schema %d; want %d", got, schema)
	}
	sameRows(t, "the copy", before, contentAt(t, dir, nil))
}

func wantSchema(t *testing.T, dir string, want int) {
	t.Helper()
	if in, err := InfoAtRest(dir); err != nil || in.Schema != want {
		t.Errorf("got schema %d, %v; want %d", in.Schema, err, want)
	}
}

func TestOpenSavesACopyBeforeMigrating(t *testing.T) {
	t.Parallel()
	const change = "INSERT INTO ops (at, op, receipt) VALUES (1, 'only in the WAL', '{}')"
	for i, dump := range releasedSchemas(t) {
		t.Run(filepath.Base(dump), func(t *testing.T) {
			before := contentAt(t, storeWithWAL(t, dump, change), nil)
			var log strings.Builder
			o := testOptions(storeWithWAL(t, dump, change))
			o.Upgrade.Log = slog.New(slog.NewTextHandler(&log, nil))
			checkedClose(t, mustOpen(t, o))
			checkedClose(t, mustOpen(t, o))
			path := upgradeCopies(t, o.Dir, 1)[0]
			wantCopyOf(t, readFile(t, path), i+1, before)
			if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
				t.Errorf("got %v, %v; want mode 0600", info, err)
			}
			if strings.Count(log.String(), path) != 1 {
				t.Errorf("got the log %q; want %s once", &log, path)
			}
		})
	}
}

func TestUpgradeCopyFollowsTheEncryptionRule(t *testing.T) {
	t.Parallel()
	id := testkit.AgeIdentity()
	const require = "INSERT INTO state (name, value) VALUES ('backups_encrypted', 'true')"
	before := contentAt(t, storeWithWAL(t, schema6, require), nil)
	wantEncrypted := func(path string, id age.Identity) {
		t.Helper()
		plain, err := age.Decrypt(bytes.NewReader(readFile(t, path)), id)
		if err != nil {
			t.Fatal(err)
		}
		data, err := io.ReadAll(plain)
		if err != nil {
			t.Fatal(err)
		}
		wantCopyOf(t, data, 6, before)
	}

	o := testOptions(storeWithWAL(t, schema6, require))
	o.Upgrade.Recipients = []age.Recipient{id.Recipient()}
	checkedClose(t, mustOpen(t, o))
	wantEncrypted(upgradeCopies(t, o.Dir, 1)[0], id)

	var log strings.Builder
	o = testOptions(storeWithWAL(t, schema6, require))
	o.Upgrade.Log = slog.New(slog.NewTextHandler(&log, nil))
	checkedClose(t, mustOpen(t, o))
	files := upgradeCopies(t, o.Dir, 2)
	own, err := age.ParseIdentities(bytes.NewReader(readFile(t, files[1])))
	if err != nil {
		t.Fatal(err)
	}
	wantEncrypted(files[0], own[0])
	if !strings.Contains(log.String(), files[1]) || strings.Contains(log.String(), "AGE-SECRET") {
		t.Errorf("without a recipient: got the log %q; want the identity's path, and not the identity", &log)
	}

	o = testOptions(storeWithWAL(t, schema6, "SELECT 1"))
	o.Upgrade.RequireEncryption = true
	checkedClose(t, mustOpen(t, o))
	if files := upgradeCopies(t, o.Dir, 2); !strings.HasSuffix(files[0], ".db.age") {
		t.Errorf("with RequireEncryption: got %q; want an encrypted copy", files)
	}

	o = testOptions(storeWithWAL(t, schema6, require))
	o.Upgrade.AllowUnencrypted = true
	checkedClose(t, mustOpen(t, o))
	wantCopyOf(t, readFile(t, upgradeCopies(t, o.Dir, 1)[0]), 6, before)
}

func TestNoMigrationWithoutACopy(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		change func(*Options)
		want   error
	}{
		"another key": {func(o *Options) { o.Key = wire.PublicKey{9} }, store.ErrOtherKey},
		"space for the migration only": {func(o *Options) {
			o.Free = func(string) (int64, int64, error) { return 100 * dedupRewriteBytes, 1 << 30, nil }
		}, store.ErrFull},
		"a failed verification": {func(o *Options) {
			o.Upgrade.Verify = func(context.Context, string) error { return errInjected }
		}, errInjected},
		"wrong counters": {func(o *Options) { o.Dir = storeWithWAL(t, schema6, "UPDATE totals SET value = value + 1") }, store.ErrDamaged},
	} {
		o := testOptions(restoreDump(t, schema6))
		tt.change(&o)
		if _, err := Open(t.Context(), o); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v; want %v", name, err, tt.want)
		}
		wantSchema(t, o.Dir, 6)
		upgradeCopies(t, o.Dir, 0)
	}
}

// An attempt that fails in the last schema step leaves the old schema. Later attempts
// replace its copy and its partial file, and need no space for a second copy.
func TestRepeatedUpgradeKeepsOneCopy(t *testing.T) {
	t.Parallel()
	o := testOptions(restoreDump(t, schema6))
	execFile(t, o.Dir, "CREATE TABLE policies (blocks_schema_8)")
	o.Upgrade.Verify = func(context.Context, string) error { return nil }
	if _, err := Open(t.Context(), o); err == nil || !strings.Contains(err.Error(), "policies") {
		t.Fatalf("got %v; want the migration to fail", err)
	}
	wantSchema(t, o.Dir, 6)
	first := upgradeCopies(t, o.Dir, 1)[0]
	if err := os.WriteFile(filepath.Join(o.Dir, UpgradeCopyPrefix+"copy.partial"), []byte("torn"), 0o600); err != nil {
		t.Fatal(err)
	}
	execFile(t, o.Dir, "DROP TABLE policies; INSERT INTO ops (at, op, receipt) VALUES (1, 'by the previous release', '{}')")
	before := contentAt(t, o.Dir, nil)
	o.Upgrade.Verify = nil
	o.Free = func(string) (int64, int64, error) { return 100 * dedupRewriteBytes, 1 << 30, nil }
	checkedClose(t, mustOpen(t, o))
	upgradeCopies(t, o.Dir, 1)
	wantCopyOf(t, readFile(t, first), 6, before)
}
