package host

import (
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/migration"
)

// downgrade rebuilds host.db from the first version scripts, with the rows it has.
func (h *testHost) downgrade(version int) {
	t, path := h.w.t, filepath.Join(h.opts.Home, dbFile)
	noError(t, h.Close())
	noError(t, os.Rename(path, path+".new"))
	noError(t, os.WriteFile(path, nil, 0o600))
	old := must(sql.Open("sqlite", path))
	old.SetMaxOpenConns(1)
	for _, script := range must(migration.Load(schemaFiles))[:version] {
		must(old.Exec(script))
	}
	var copyRows string
	noError(t, old.QueryRow(`SELECT group_concat(format('INSERT INTO main.%s (%s) SELECT %s FROM new.%s', name, cols, cols, name), ';') FROM (
		SELECT s.name, (SELECT group_concat(name) FROM pragma_table_info(s.name)) AS cols FROM sqlite_schema s
		WHERE type = 'table' AND s.name NOT LIKE 'sqlite%')`).Scan(&copyRows))
	must(old.Exec("ATTACH ? AS new", path+".new"))
	must(old.Exec(fmt.Sprintf("%s; PRAGMA application_id = %d; PRAGMA user_version = %d", copyRows, applicationID, version)))
	noError(t, old.Close())
	h.wantHealthy() // doctor reads it without migrating
	h.Host = must(Open(t.Context(), h.opts))
}

func TestMigrationFromSchema1(t *testing.T) {
	w := newHosted(t)
	alpha := w.member("alpha")
	alpha.tick()
	alpha.downgrade(1)
	same(t, "pinned", alpha.relayRow().key, w.relay.key.Public())
	same(t, "ends", alpha.sessionRow().ends, 0)
	same(t, "state", alpha.tick().Relay.State, relayOK)
	same(t, "ends", alpha.sessionRow().ends, t0.Add(10*time.Minute).UnixMilli())
}

func TestMigrationFromSchema2KeepsMailMoving(t *testing.T) {
	w := newWorld(t)
	alpha, beta := apart(w)
	pruned := alpha.sendByRelay(beta, "pruned")
	beta.receiveSilently()
	must(beta.Ack(t.Context(), "reviewer", pruned, "", ""))
	w.pass(time.Second)
	same(t, "pruned", must(beta.Prune(t.Context(), 0)).Removed, 1)
	beta.sql("DELETE FROM receipts_out")
	accepted, queued := alpha.sendByRelay(beta, "accepted"), alpha.send(beta, "queued")
	alpha.downgrade(2)
	beta.downgrade(2)
	rounds(alpha, beta)
	confirmedOnce(alpha, beta, accepted, queued)
	same(t, "copies of the pruned message", beta.arrived(pruned), 0)
	same(t, "its state", alpha.routed(pruned), "confirmed")
}

func TestNegativeSchemaVersionIsRefused(t *testing.T) {
	home := t.TempDir()
	d := must(openDB(t.Context(), home, true, time.Now))
	must(d.pool.Exec("PRAGMA user_version = -1"))
	noError(t, d.close())
	if _, err := openDB(t.Context(), home, false, time.Now); !errors.Is(err, ErrForeignDB) {
		t.Errorf("got %v; want %v", err, ErrForeignDB)
	}
}
