//go:build integration

package sink_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/sink/clickhousetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The current engine takes over the files of 18.16, with the released tables and view.
func TestClickHouseUpgrade(t *testing.T) {
	t.Parallel()
	server, upgrade := clickhousetest.StartUpgradable(t)
	kept, deleted, later := event(t, 1, "kept"), event(t, 2, "gone"), event(t, 3, "kept")
	sinks := map[string]evidence.Sink{}
	for _, database := range []string{"running", "restarted", "`odd-name`", "fresh"} {
		statements := releasedSchema
		if database == "fresh" { // the sink creates its own tables and view
			statements = statements[:1]
		}
		for _, statement := range statements {
			server.Query(fmt.Sprintf(statement, database))
		}
		c := clickHouse(t, server.DSN(strings.Trim(database, "`")))
		write(t, c, kept, deleted)
		testkit.NoError(t, c.Bury(t.Context(), []evidence.Event{deleted}))
		wantView(t, server, database, kept)
		sinks[database] = c
	}
	upgrade()
	sinks["restarted"] = clickHouse(t, server.DSN("restarted"))
	for database, c := range sinks {
		write(t, c, later)
		wantView(t, server, database, kept, later)
	}
}

// An old view that the user may not replace is an error only if it no longer works.
func TestClickHouseUpgradeWithoutPrivilege(t *testing.T) {
	t.Parallel()
	server, upgrade := clickhousetest.StartUpgradable(t)
	for _, statement := range releasedSchema {
		server.Query(fmt.Sprintf(statement, "old"))
	}
	upgrade()
	for _, tt := range []struct{ denied, requireAlias, want string }{
		{"CREATE OR REPLACE", "0", "<nil>"},
		{"CREATE OR REPLACE", "1", "run DROP VIEW evidence"},
		{"SHOW CREATE", "1", "<nil>"},
	} {
		dsn := proxy(t, server.DSN("old"), func(w http.ResponseWriter, r *http.Request) bool {
			r.URL.RawQuery += "&joined_subquery_requires_alias=" + tt.requireAlias
			denied := strings.HasPrefix(r.URL.Query().Get("query"), tt.denied)
			if denied { // the adapter has no per-user grants
				http.Error(w, "Code: 497. DB::Exception: Not enough privileges.", http.StatusForbidden)
			}
			return !denied
		})
		if err := clickHouse(t, dsn).Ready(t.Context()); !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}
