package e2e

//test:file raceprogram

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/file"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/evidence/sink/clickhousetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

var evidenceOrg = uuid.MustParse("0f9f6d3c-7a5e-4c1b-9b0a-3f2f7f7f0001")

// evidenceEvents returns n events about a session, numbered consecutively starting at from.
func evidenceEvents(session string, from, n int) []evidence.Event {
	events := make([]evidence.Event, n)
	for i := range events {
		events[i] = evidence.Event{
			OrgID: evidenceOrg, ID: uuid.NewSHA1(evidenceOrg, fmt.Append(nil, session, from+i)), Aggregate: "run-7", AggregateSeq: int64(from + i), Type: "span.committed",
			Payload: json.RawMessage(fmt.Sprintf(`{"n":%d}`, from+i)), Class: evidence.Metadata, Fence: evidence.Fence{Resource: evidence.Session, ID: session, Version: 1},
		}
	}
	return events
}

var evidenceRelayReady = regexp.MustCompile(`listening on (http://\S+)`)

// startEvidenceRelay starts `evidence relay` and waits until it serves.
func startEvidenceRelay(t *testing.T, env ...string) *process {
	t.Helper()
	defaults := []string{"IBEX_ENV=test", "IBEX_RELAY_ENABLED=true", "IBEX_RELAY_LISTEN=127.0.0.1:0", "IBEX_RELAY_POLL_INTERVAL=500ms", "IBEX_RELAY_RECOVER_AFTER=1s"}
	p, m := spawn(t, plainProgram(t, append(defaults, env...), "evidence", "relay"), evidenceRelayReady)
	p.url = m[1]
	return p
}

// Although the evidence relay is killed repeatedly, every event must appear in the sink
// exactly once. A graceful stop must leave no event claimed.
//
//test:crash
func TestCrashEvidenceRelay(t *testing.T) {
	if testing.Short() {
		t.Skip("long kill run: see make torture")
	}
	const each = 800
	ctx, path := t.Context(), filepath.Join(t.TempDir(), "evidence.db")
	box, err := file.Open(ctx, path)
	if err != nil {
		t.Fatal(err)
	}
	defer box.Close()
	if err := box.Touch(ctx, evidenceOrg, "s", 1); err != nil {
		t.Fatal(err)
	}
	env := []string{"IBEX_RELAY_SOURCE=sqlite", "IBEX_RELAY_SINK=sqlite", "IBEX_RELAY_SQLITE_PATH=" + path, "IBEX_RELAY_MAX_ATTEMPTS=100"}
	counts := func() map[evidence.State]int64 {
		c, err := box.Counts(ctx)
		if err != nil {
			t.Fatal(err)
		}
		return c.ByState
	}
	n := 0
	// work adds events and waits until the relay has delivered some of them.
	work := func() {
		t.Helper()
		before := counts()[evidence.Delivered]
		if _, err := box.Put(ctx, evidenceEvents("s", n+1, each)); err != nil {
			t.Fatal(err)
		}
		n += each
		some := before + 1 + int64(rand.IntN(each/2))
		testkit.WaitUntil(t, "it has delivered some", func() bool { return counts()[evidence.Delivered] >= some })
	}
	for range envInt(t, "MBX_TORTURE_ROUNDS", 3) {
		r := startEvidenceRelay(t, env...)
		work()
		r.Kill()
	}
	r := startEvidenceRelay(t, env...)
	testkit.WaitUntil(t, "it has done what the others left", func() bool { return counts()[evidence.Delivered] == int64(n) })
	work()
	r.Stop()
	if c := counts(); c[evidence.InFlight] > 0 {
		t.Errorf("got %v after a stop; want nothing in flight", c)
	}
	last := startEvidenceRelay(t, env...)
	testkit.WaitUntil(t, "all are delivered", func() bool { return counts()[evidence.Delivered] == int64(n) })
	last.Stop()
	s, err := sink.ReadSQLite(ctx, path)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	shown, err := s.Query(ctx, sink.Filter{}, 2*n)
	if err != nil || len(shown) != n {
		t.Errorf("got %d events, %v; want each of %d once", len(shown), err, n)
	}
}

// The default pipeline, from PostgreSQL to ClickHouse, can be set up and run with the
// commands alone. The application and the relay use separate roles.
func TestEvidenceFromPostgresToClickHouse(t *testing.T) {
	t.Parallel()
	testkit.Program(t)
	pg, ch := postgrestest.Shared(t), clickhousetest.Start(t)
	database, admin := pg.Database(t)
	run := func(want int, env map[string]string, in string, args ...string) string {
		t.Helper()
		cmd := plainProgram(t, nil, append([]string{"evidence"}, args...)...)
		cmd.Stdin = strings.NewReader(in)
		for name, value := range env {
			cmd.Env = append(cmd.Env, name+"="+value)
		}
		out, _ := cmd.CombinedOutput() // the exit code is checked below
		if got := cmd.ProcessState.ExitCode(); got != want {
			t.Fatalf("%v: got code %d; want %d\n%s", args, got, want, out)
		}
		return testkit.WithoutSlowNotices(string(out))
	}
	run(0, map[string]string{"IBEX_ADMIN_POSTGRES_DSN": admin}, "", "migrate")
	_, relayDSN := pg.Login(t, database, "secret-of-the-relay", "NOINHERIT IN ROLE "+postgres.RelayRole)
	_, appDSN := pg.Login(t, database, "secret-of-the-app", "NOINHERIT IN ROLE "+postgres.AppRole)
	app := map[string]string{"IBEX_APP_POSTGRES_DSN": appDSN}
	looker := map[string]string{"IBEX_RELAY_POSTGRES_DSN": relayDSN, "IBEX_RELAY_LISTEN": "off"}

	var lines strings.Builder
	for _, e := range append(evidenceEvents("alive", 1, 1000), evidenceEvents("gone", 1, 3)...) {
		if err := json.NewEncoder(&lines).Encode(e); err != nil {
			t.Fatal(err)
		}
	}
	for _, session := range []string{"alive", "gone"} {
		run(0, app, "", "session", "touch", session, "--org", evidenceOrg.String())
	}
	run(0, app, "", "session", "delete", "gone", "--org", evidenceOrg.String(), "--yes")
	// Remove the zero times that encoding/json writes for an unset field.
	events := strings.ReplaceAll(lines.String(), `,"occurred_at":"0001-01-01T00:00:00Z"`, "")
	if got := run(0, app, events, "put"); got != "wrote 1003 events; skipped 0 already stored\n" {
		t.Errorf("got %s", got)
	}
	if got := run(1, map[string]string{"IBEX_APP_POSTGRES_DSN": relayDSN}, events, "put"); strings.Contains(got, "secret") {
		t.Errorf("got a secret: %s", got)
	}
	r := startEvidenceRelay(t, "IBEX_RELAY_POSTGRES_DSN="+relayDSN, "IBEX_RELAY_CLICKHOUSE_DSN="+ch.DSN("default"), "IBEX_RELAY_BATCH_SIZE=128")
	testkit.WaitUntil(t, "the last batch has ended", func() bool {
		page := scrape(t, r.url+"/metrics")
		return strings.Contains(page, "ibex_relay_delivered_total 1000\n") && strings.Contains(page, "ibex_relay_dead_letter_total 3\n")
	})
	if got := ch.Query("SELECT count() FROM evidence"); got != "1000" {
		t.Errorf("got %s events in ClickHouse; want 1000", got)
	}
	if got := run(5, looker, "", "status"); !strings.Contains(got, "poison       3") {
		t.Errorf("got %s; want 3 poison events", got)
	}
	page := scrape(t, r.url+"/metrics")
	for _, want := range []string{"ibex_relay_delivered_total 1000\n", "ibex_relay_dead_letter_total 3\n", `ibex_relay_fence_check_duration_seconds_count{result="tombstoned"}`} {
		if !strings.Contains(page, want) {
			t.Errorf("got no %s in the metrics", want)
		}
	}
	r.WaitUntil("it is ready", func() bool { return scrape(t, r.url+"/ready") == `{"ok":true,"problems":[]}` })
	ch.Stop()
	testkit.WaitUntil(t, "it is not ready without ClickHouse", func() bool {
		return scrape(t, r.url+"/ready") == `{"ok":false,"problems":["the sink: no response from ClickHouse: connection refused"]}`
	})
	r.Stop()
	for _, secret := range []string{"secret-of", clickhousetest.Password, "postgres://"} {
		if strings.Contains(r.Output.String(), secret) {
			t.Errorf("the relay told %s:\n%s", secret, r.Output)
		}
	}
}

// While a reachable sink rejects every batch, /ready and `evidence status` report the problem.
func TestEvidenceRelayWithAFailingSink(t *testing.T) {
	var takes atomic.Bool
	ch := clickhousetest.Mock(t, func(w http.ResponseWriter, _ *http.Request) {
		if !takes.Load() {
			http.Error(w, "Code: 243. DB::Exception: no room for secret", http.StatusInternalServerError)
		}
	})
	ctx, path := t.Context(), filepath.Join(t.TempDir(), "evidence.db")
	box, err := file.Open(ctx, path)
	if err != nil {
		t.Fatal(err)
	}
	defer box.Close()
	put := func(n int) {
		t.Helper()
		if _, err := box.Put(ctx, evidenceEvents("s", n, 1)); err != nil {
			t.Fatal(err)
		}
	}
	if err := box.Touch(ctx, evidenceOrg, "s", 1); err != nil {
		t.Fatal(err)
	}
	r := startEvidenceRelay(t, "IBEX_RELAY_SOURCE=sqlite", "IBEX_RELAY_SQLITE_PATH="+path, "IBEX_RELAY_ERROR_BACKOFF=500ms",
		"IBEX_RELAY_CLICKHOUSE_DSN=http://secret:secret@"+strings.TrimPrefix(ch.URL, "http://"))
	const problem = "the sink: the last batch failed; see the relay's log"
	put(1)
	testkit.WaitUntil(t, "it is not ready", func() bool { return scrape(t, r.url+"/ready") == `{"ok":false,"problems":["`+problem+`"]}` })
	status := plainProgram(t, []string{"IBEX_RELAY_LISTEN=" + strings.TrimPrefix(r.url, "http://")}, "evidence", "status", "--file", path)
	if out, _ := status.CombinedOutput(); status.ProcessState.ExitCode() != 5 || !strings.Contains(string(out), "the relay reports: "+problem) {
		t.Errorf("status: got code %d; want 5, and what the relay says\n%s", status.ProcessState.ExitCode(), out)
	}
	takes.Store(true)
	put(2)
	testkit.WaitUntil(t, "it is ready again", func() bool { return scrape(t, r.url+"/ready") == `{"ok":true,"problems":[]}` })
	r.Stop()
	if strings.Contains(r.Output.String(), "secret") {
		t.Errorf("the relay told a secret:\n%s", r.Output)
	}
}
