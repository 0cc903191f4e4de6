package e2e

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// robbedRelay is a relay on PostgreSQL that has revoked a host.
type robbedRelay struct {
	databaseRelay
	dir   string
	first *process
	thief *bareHost
}

func newRobbedRelay(t *testing.T, env ...string) *robbedRelay {
	r := &robbedRelay{databaseRelay: newDatabaseRelay(t, pgtest.URL(t)), dir: t.TempDir(), thief: newClient("thief")}
	r.first = r.serve(r.dir, env...)
	r.thief.enrol(t, r.first.url)
	r.run(r.dir, "relay", "admin", "hosts", "revoke", "thief", "--reason", "stolen", "--yes").want(t, 0, "")
	return r
}

func (r *robbedRelay) takeBackup() string {
	return decode[backup.Manifest](r.t, r.run(r.dir, "relay", "backup", "--json")).File
}

func (d databaseRelay) emptyDatabase() {
	d.t.Helper()
	conn, err := pgx.Connect(d.t.Context(), d.url)
	if err != nil {
		d.t.Fatal(err)
	}
	defer conn.Close(d.t.Context())
	testkit.WaitUntil(d.t, "the schema is dropped", func() bool { // it may deadlock with a replica
		_, err := conn.Exec(d.t.Context(), "DROP SCHEMA agentmbx_relay CASCADE")
		return err == nil
	})
}

// awaitSuspended waits until the replicas refuse hosts, and checks that the status says why.
func (r *robbedRelay) awaitSuspended(evidence string, replicas ...*process) {
	r.t.Helper()
	for _, p := range replicas {
		testkit.WaitUntil(r.t, "the replica reports the new store", func() bool {
			status, _ := get(r.t, p.url+"/readyz")
			return status == http.StatusServiceUnavailable && strings.Contains(r.run(r.dir, "relay", "status").out, evidence)
		})
		if code := r.thief.enrolInvited(r.t, p.url, ""); code != http.StatusServiceUnavailable {
			r.t.Errorf("enrol the revoked host: got %d; want 503", code)
		}
	}
	r.run(r.dir, "relay", "status").want(r.t, 5, "acknowledge store-replaced")
}

func TestPostgresEmptiedDatabaseIsRestored(t *testing.T) {
	t.Parallel()
	r := newRobbedRelay(t)
	file := r.takeBackup()
	r.first.Stop()
	r.emptyDatabase()
	blank := r.serve(t.TempDir())
	r.thief.enrol(t, blank.url) // nothing shows this replica that the database had a store
	holder := r.serve(r.dir)
	r.awaitSuspended(filepath.Base(file), holder, blank)
	if _, code, _ := r.thief.pull(blank.url, 0, ""); code != http.StatusServiceUnavailable {
		t.Errorf("pull as the revoked host: got %d; want 503", code)
	}
	r.run(r.dir, "relay", "backup").want(t, 3, "")
	holder.Stop()
	blank.Stop()

	blank = r.serve(t.TempDir())
	r.awaitSuspended(filepath.Base(file), blank)
	blank.Stop()

	r.run(r.dir, "relay", "restore", file).want(t, 0, "")
	holder = r.serve(r.dir)
	if code := r.thief.enrolInvited(t, holder.url, ""); code != http.StatusForbidden {
		t.Errorf("enrol the revoked host after the restore: got %d; want 403", code)
	}
	newClient("laptop").enrol(t, holder.url)
}

func TestPostgresDatabaseEmptiedUnderAReplicaIsAccepted(t *testing.T) {
	t.Parallel()
	r := newRobbedRelay(t, "MBX_RELAY_INIT=true") // left over from the first start
	r.emptyDatabase()
	blank := r.serve(t.TempDir())
	r.awaitSuspended("served a store that was created at", r.first, blank)

	acknowledge := []string{"relay", "admin", "conditions", "acknowledge", "store-replaced"}
	r.run(r.dir, append(acknowledge, "--dry-run")...).want(t, 0, "would acknowledge")
	r.run(r.dir, append(acknowledge, "--yes")...).want(t, 0, "acknowledged")
	r.run(r.dir, append(acknowledge, "--yes")...).want(t, 4, "")
	// The command uses the database itself if the first replica has not registered in the new store yet.
	for _, p := range []*process{r.first, blank} {
		testkit.WaitUntil(t, "the replica serves hosts", func() bool { return newClient("laptop").enrolInvited(t, p.url, "") == http.StatusOK })
	}
	r.takeBackup()
}

func TestPostgresDeliberateFreshStart(t *testing.T) {
	t.Parallel()
	r := newRobbedRelay(t)
	r.takeBackup()
	r.first.Stop()
	r.emptyDatabase()
	r.serve(t.TempDir(), "MBX_RELAY_INIT=true").Stop()
	newClient("laptop").enrol(t, r.serve(r.dir).url)
	r.run(r.dir, "relay", "status").want(t, 0, "")
}

func TestPostgresStoreCreatedBeforeAMigration(t *testing.T) {
	t.Parallel()
	r := &robbedRelay{databaseRelay: newDatabaseRelay(t, pgtest.URL(t)), dir: t.TempDir(), thief: newClient("thief")}
	serve(t, r.dir, "MBX_RELAY_KEY="+r.key).Stop()
	blank := r.serve(t.TempDir())
	r.awaitSuspended("relay.db", r.serve(r.dir), blank)
}
