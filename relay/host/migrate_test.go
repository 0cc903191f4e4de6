package host

import (
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/internal/migration"
	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The released migrations, and the application ID that marks a host.db.
var (
	schemaFiles = os.DirFS("internal/hostdb")
	hostSchema  = sqlitefile.Schema{ID: 0x4d425831, Foreign: ErrForeignDB}
)

// downgrade rebuilds host.db from the first version scripts, with the rows it has.
func (h *testHost) downgrade(version int) {
	t, path := h.w.t, filepath.Join(h.opts.Home, hostdb.FileName)
	testkit.NoError(t, h.Close())
	testkit.NoError(t, os.Rename(path, path+".new"))
	testkit.NoError(t, os.WriteFile(path, nil, 0o600))
	old := testkit.Must(sql.Open("sqlite", path))
	old.SetMaxOpenConns(1)
	for _, script := range testkit.Must(migration.Load(schemaFiles))[:version] {
		testkit.Must(old.Exec(script))
	}
	var copyRows string
	testkit.NoError(t, old.QueryRow(`SELECT group_concat(format('INSERT INTO main.%s (%s) SELECT %s FROM new.%s', name, cols, cols, name), ';') FROM (
		SELECT s.name, (SELECT group_concat(name) FROM pragma_table_info(s.name)) AS cols FROM sqlite_schema s
		WHERE type = 'table' AND s.name NOT LIKE 'sqlite%')`).Scan(&copyRows))
	testkit.Must(old.Exec("ATTACH ? AS new", path+".new"))
	testkit.Must(old.Exec(fmt.Sprintf("%s; PRAGMA application_id = %d; PRAGMA user_version = %d", copyRows, hostSchema.ID, version)))
	testkit.NoError(t, old.Close())
	h.wantHealthy() // doctor reads it without migrating
	h.Host = testkit.Must(Open(t.Context(), h.opts))
}

func TestMigrationFromSchema1(t *testing.T) {
	w := newHosted(t)
	alpha := w.member("alpha")
	alpha.tick()
	alpha.downgrade(1)
	testkit.Equal(t, "pinned", alpha.relayRow().Key, w.relay.Key.Public())
	testkit.Equal(t, "ends", alpha.sessionRow().Ends, 0)
	testkit.Equal(t, "state", alpha.tick().Relay.State, hostdb.RelayOK)
	testkit.Equal(t, "ends", alpha.sessionRow().Ends, t0.Add(10*time.Minute).UnixMilli())
}

func TestMigrationFromSchema2KeepsMailMoving(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	pruned := alpha.sendByRelay(beta, "pruned")
	beta.receiveSilently()
	testkit.Must(beta.Ack(t.Context(), "reviewer", pruned, "", ""))
	w.clock.Advance(time.Second)
	testkit.Equal(t, "pruned", testkit.Must(beta.pruneMail(t.Context(), PruneOptions{})).Removed, 1)
	beta.sql("DELETE FROM receipts_out")
	accepted, queued := alpha.sendByRelay(beta, "accepted"), alpha.send(beta, "queued")
	alpha.downgrade(2)
	beta.downgrade(2)
	runRounds(alpha, beta)
	wantConfirmedOnce(alpha, beta, accepted, queued)
	testkit.Equal(t, "copies of the pruned message", beta.copiesOf(pruned), 0)
	testkit.Equal(t, "its state", alpha.routeState(pruned), "confirmed")
}

func TestNegativeSchemaVersionIsRefused(t *testing.T) {
	home := t.TempDir()
	d := testkit.Must(hostdb.Open(t.Context(), home, true, time.Now))
	testkit.Must(d.File.Exec("PRAGMA user_version = -1"))
	testkit.NoError(t, d.Close())
	if _, err := hostdb.Open(t.Context(), home, false, time.Now); !errors.Is(err, ErrForeignDB) {
		t.Errorf("got %v; want %v", err, ErrForeignDB)
	}
}

func TestMigrationSavesACopy(t *testing.T) {
	w := newWorld(t)
	alpha, beta := relayOnlyPair(w)
	queued := alpha.send(beta, "queued")
	path := filepath.Join(alpha.opts.Home, "before-upgrade-schema2-host.db")
	testkit.NoError(t, os.WriteFile(path+".partial", []byte("torn by a crash"), 0o600))
	alpha.downgrade(2)
	alpha.wantHealthy()
	testkit.Equal(t, "files", len(testkit.Must(filepath.Glob(path+"*"))), 1)
	testkit.Equal(t, "mode", testkit.Must(os.Stat(path)).Mode().Perm(), 0o600)
	saved := testkit.Must(sql.Open("sqlite", path))
	defer saved.Close()
	var version, messages int
	testkit.NoError(t, saved.QueryRow("SELECT user_version, (SELECT count(*) FROM messages WHERE id = ?) FROM pragma_user_version", queued).Scan(&version, &messages))
	testkit.Equal(t, "schema of the copy", version, 2)
	testkit.Equal(t, "messages in the copy", messages, 1)
}

func TestNoMigrationWithoutACopy(t *testing.T) {
	home := t.TempDir()
	path := filepath.Join(home, hostdb.FileName)
	testkit.NoError(t, os.WriteFile(path, nil, 0o600))
	old := testkit.Must(sql.Open("sqlite", path))
	defer old.Close()
	testkit.Must(old.Exec(testkit.Must(migration.Load(schemaFiles))[0] + hostSchema.Stamp(1)))
	testkit.NoError(t, os.MkdirAll(filepath.Join(home, "before-upgrade-schema1-host.db", "in the way"), 0o700))
	if _, err := hostdb.Open(t.Context(), home, false, time.Now); err == nil {
		t.Error("got no error; want one about the copy")
	}
	testkit.Equal(t, "schema", testkit.Must(hostSchema.Version(t.Context(), old.QueryRowContext)), 1)
}
