//go:build integration

package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Every evidence command works through PgBouncer in transaction mode, and an application
// with the same login role can still use its own table after each one.
func TestEvidenceThroughPgBouncer(t *testing.T) {
	t.Parallel()
	pg := postgrestest.Shared(t)
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint("pool of ", size), func(t *testing.T) {
			database, admin := pg.Database(t)
			login, direct := pg.Login(t, database, "secret", "")
			pooler := pg.StartPooler(t, database, fmt.Sprint("default_pool_size = ", size), "server_round_robin = 1")
			dsn := pooler.Via(direct)
			env := []string{"IBEX_ADMIN_POSTGRES_DSN=" + pooler.Via(admin), "IBEX_APP_POSTGRES_DSN=" + dsn, "IBEX_RELAY_POSTGRES_DSN=" + dsn,
				"IBEX_RELAY_SINK=sqlite", "IBEX_RELAY_SQLITE_PATH=" + filepath.Join(t.TempDir(), "sink.db")}
			pg.Exec(t, admin, "CREATE TABLE orders (id int); ALTER TABLE orders OWNER TO "+login)
			run := func(stdin, args string) string {
				t.Helper()
				cmd := plainProgram(t, env, strings.Fields("evidence "+args)...)
				cmd.Env, cmd.Stdin = append(cmd.Env, "IBEX_RELAY_LISTEN=off"), strings.NewReader(stdin)
				out, err := cmd.CombinedOutput()
				if err != nil && args != "status" { // status exits 5 while events are poison
					t.Fatalf("%s: %v\n%s", args, err, out)
				}
				for range size {
					pg.Exec(t, dsn, "INSERT INTO orders VALUES (1)")
				}
				return strings.Join(strings.Fields(string(out)), " ")
			}
			want := func(stdin, args, text string) {
				t.Helper()
				if got := run(stdin, args); !strings.Contains(got, text) {
					t.Errorf("%s: got %s; want %q", args, got, text)
				}
			}
			awaitStatus := func(delivered, poison int) {
				t.Helper()
				testkit.WaitUntil(t, "the relay has finished", func() bool {
					status := run("", "status")
					return strings.Contains(status, fmt.Sprint("delivered ", delivered)) && strings.Contains(status, fmt.Sprint("poison ", poison))
				})
			}
			org := " --org " + evidenceOrg.String()
			event := func(session string) string {
				return fmt.Sprintf(`{"org_id":%q,"event_type":"run.committed","aggregate_id":"a","aggregate_seq":1,"payload":{},"redaction_class":"metadata",`+
					`"tombstone_fence":{"resource_type":"session","resource_id":%q,"version":1}}`+"\n", evidenceOrg, session)
			}

			run("", "migrate")
			run("", "migrate")
			pg.Exec(t, admin, fmt.Sprintf("GRANT %s, %s TO %s", postgres.AppRole, postgres.RelayRole, login))
			run("", "session touch alive"+org)
			run("", "session delete gone --yes"+org)
			for _, session := range []string{"alive", "late", "gone"} {
				want(event(session), "put", "wrote 1 event")
			}
			relay := startEvidenceRelay(t, env...)
			awaitStatus(1, 2)
			want("", "poison list", "late")
			run("", "session touch late"+org)
			run("", "poison requeue --all --yes")
			awaitStatus(2, 1)
			run("", "poison discard --all --yes")
			want("", "replay --yes", "2 events")
			awaitStatus(2, 0)
			relay.Stop()
			want("", "query", "2 events")
		})
	}
}
