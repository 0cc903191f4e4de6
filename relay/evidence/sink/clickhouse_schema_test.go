package sink_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/file"
	"github.com/agentmbx/agentmbx/relay/evidence/sink/clickhousetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// readView returns the events in a database's view, ordered by aggregate_seq.
func readView(t *testing.T, server *clickhousetest.Server, database string) (events []evidence.Event) {
	t.Helper()
	for line := range strings.Lines(server.Query("SELECT * FROM " + database + ".evidence ORDER BY aggregate_seq FORMAT JSONEachRow")) {
		var row struct {
			evidence.Event
			Payload    string      `json:"payload"`
			Seq        json.Number `json:"aggregate_seq"`
			Resource   string      `json:"resource_type"`
			ResourceID string      `json:"resource_id"`
			Version    json.Number `json:"resource_version"`
			Millis     json.Number `json:"occurred_at_ms"`
			At         string      `json:"occurred_at"`
		}
		testkit.NoError(t, json.Unmarshal([]byte(line), &row))
		number := func(n json.Number) int64 {
			i, err := n.Int64()
			testkit.NoError(t, err)
			return i
		}
		e := row.Event
		e.Payload, e.AggregateSeq, e.Class, e.At = []byte(row.Payload), number(row.Seq), evidence.Metadata, time.UnixMilli(number(row.Millis)).UTC()
		e.Fence = evidence.Fence{Resource: row.Resource, ID: row.ResourceID, Version: number(row.Version)}
		events = append(events, e)
	}
	return events
}

func wantView(t *testing.T, server *clickhousetest.Server, database string, want ...evidence.Event) {
	t.Helper()
	if got := readView(t, server, database); !reflect.DeepEqual(got, want) {
		t.Errorf("got %d events in the view: %.200v\nwant %d: %.200v", len(got), got, len(want), want)
	}
}

// proxy returns a DSN that leads to dsn through a proxy. The proxy forwards a request if
// hook returns true.
func proxy(t *testing.T, dsn string, hook func(http.ResponseWriter, *http.Request) bool) string {
	t.Helper()
	u, err := url.Parse(dsn)
	testkit.NoError(t, err)
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: u.Host})
	forward.Transport = &http.Transport{DisableKeepAlives: true}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if hook(w, r) {
			forward.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	u.Host = server.Listener.Addr().String()
	return u.String()
}

// A column changes under a running relay, between two batches or just before an insert.
// The events are neither delivered nor poisoned, and arrive whole after the repair.
func TestClickHouseColumnChanges(t *testing.T) {
	t.Parallel()
	server := clickhousetest.StartWithProfiles(t, map[string]string{"lenient": "<input_format_skip_unknown_fields>1</input_format_skip_unknown_fields>"})
	type change struct{ name, column, alter, repair string }
	retype := func(column, from, to string) change {
		return change{to, column, "MODIFY COLUMN " + column + " " + to, "MODIFY COLUMN " + column + " " + from}
	}
	changes := []change{
		{"dropped", "payload", "DROP COLUMN payload", "ADD COLUMN payload String"},
		retype("aggregate_seq", "UInt64", "UInt8"),
		retype("aggregate_id", "String", "FixedString(6)"),
		retype("event_type", "String", "Enum8('run.committed' = 1)"),
	}
	if !is18(server) {
		changes = append(changes,
			change{"renamed", "payload", "RENAME COLUMN payload TO body", "RENAME COLUMN body TO payload"},
			change{"ephemeral", "payload", "DROP COLUMN payload, ADD COLUMN payload String EPHEMERAL ''", "DROP COLUMN payload, ADD COLUMN payload String"},
			retype("payload", "String", "JSON"),
			retype("aggregate_seq", "UInt64", "Float32"),
		)
	}
	for i, tt := range changes {
		for _, racing := range []bool{false, true} {
			t.Run(fmt.Sprint(tt.name, " racing=", racing), func(t *testing.T) {
				ctx, database := t.Context(), fmt.Sprint("db", i, "_", racing)
				server.Query("CREATE DATABASE " + database)
				alter := func(change string) { server.Query("ALTER TABLE " + database + ".evidence_events " + change) }
				var armed atomic.Bool
				c := clickHouse(t, proxy(t, as("lenient", server.DSN(database)), func(_ http.ResponseWriter, r *http.Request) bool {
					if strings.HasPrefix(r.URL.Query().Get("query"), "INSERT") && armed.Swap(false) {
						alter(tt.alter)
					}
					return true
				}))
				testkit.NoError(t, c.Ready(ctx))

				box, err := file.Open(ctx, filepath.Join(t.TempDir(), "outbox.db"))
				testkit.NoError(t, err)
				defer box.Close()
				events := []evidence.Event{event(t, 1, "s"), event(t, 1<<24+1, "s")}
				events[1].Aggregate, events[1].Type = "a longer name", "tool.audit"
				testkit.NoError(t, box.Touch(ctx, org, "s", 1))
				_, err = box.Put(ctx, events)
				testkit.NoError(t, err)
				now := time.Now()
				relay := evidence.New(evidence.Options{Outbox: box, Sink: c, MaxAttempts: 1, Now: func() time.Time { return now }})
				once := func() (evidence.Batch, error) {
					now = now.Add(time.Minute)
					return relay.Once(ctx)
				}

				armed.Store(racing)
				if !racing {
					alter(tt.alter)
				}
				for range 2 {
					if b, err := once(); b != (evidence.Batch{Claimed: 2, Retried: 2}) || !strings.Contains(fmt.Sprint(err), "evidence_events."+tt.column) {
						t.Fatalf("got %+v, %v; want both events to wait, and the column named", b, err)
					}
				}
				if err := c.Ready(ctx); err == nil {
					t.Error("got a ready sink; want an error")
				}
				alter(tt.repair)
				if b, err := once(); b.Delivered != 2 || err != nil {
					t.Fatalf("got %+v, %v after the repair; want both events delivered", b, err)
				}
				wantView(t, server, database, events...)
			})
		}
	}
}

// A tombstone that cannot be stored whole would leave deleted events visible.
func TestClickHouseTombstoneColumnChanges(t *testing.T) {
	t.Parallel()
	server := clickhousetest.Start(t)
	c := clickHouse(t, server.DSN("default"))
	testkit.NoError(t, c.Ready(t.Context()))
	server.Query("DROP TABLE evidence_buried")
	server.Query("CREATE TABLE evidence_buried (org_id UUID, resource_type String, resource_id String, resource_version UInt8) ENGINE = Memory")
	e := event(t, 1, "s")
	e.Fence.Version = 256
	for _, err := range []error{c.Bury(t.Context(), []evidence.Event{e}), c.Ready(t.Context())} {
		if !strings.Contains(fmt.Sprint(err), "evidence_buried.resource_version") {
			t.Errorf("got %v; want the column named", err)
		}
	}
}

// Changes that keep every value do not stop the sink.
func TestClickHouseHarmlessChanges(t *testing.T) {
	t.Parallel()
	server := clickhousetest.Start(t)
	c := clickHouse(t, server.DSN("default"))
	testkit.NoError(t, c.Ready(t.Context()))
	changes := []string{"ADD COLUMN note String DEFAULT 'none'", "MODIFY COLUMN payload_sha256 FixedString(64)", "MODIFY COLUMN aggregate_seq Int64", "MODIFY COLUMN schema Nullable(String)"}
	if !is18(server) {
		changes = append(changes, "MODIFY COLUMN event_type LowCardinality(String)", "MODIFY COLUMN payload String DEFAULT '{}' CODEC(ZSTD)")
	}
	for _, change := range changes {
		server.Query("ALTER TABLE evidence_events " + change)
	}
	e := event(t, 1, "s")
	write(t, c, e)
	want := strings.Join([]string{"none", e.Digest, e.Schema, e.Type, string(e.Payload)}, "\t")
	if got := server.Query("SELECT note, payload_sha256, schema, event_type, payload FROM evidence_events"); got != want {
		t.Errorf("got %s; want %s", got, want)
	}
}

// releasedSchema is what release 74d8a63 creates. %[1]s is the database.
var releasedSchema = []string{
	`CREATE DATABASE %[1]s`,
	`CREATE TABLE %[1]s.evidence_events (
		org_id UUID, event_id UUID, aggregate_id String, aggregate_seq UInt64, schema String, event_type String,
		payload String, digest_scheme String, payload_sha256 String,
		resource_type String, resource_id String, resource_version UInt64,
		occurred_at_ms Int64, occurred_at DateTime MATERIALIZED toDateTime(intDiv(occurred_at_ms, 1000))
	) ENGINE = ReplacingMergeTree(resource_version) ORDER BY (org_id, event_id)`,
	`CREATE TABLE %[1]s.evidence_buried (org_id UUID, resource_type String, resource_id String, resource_version UInt64)
	ENGINE = ReplacingMergeTree(resource_version) ORDER BY (org_id, resource_type, resource_id)`,
	`CREATE VIEW %[1]s.evidence AS SELECT org_id, event_id, aggregate_id, aggregate_seq, schema, event_type, payload, digest_scheme, payload_sha256,
		resource_type, resource_id, resource_version, occurred_at_ms, occurred_at
	FROM (SELECT *, occurred_at FROM %[1]s.evidence_events FINAL)
	ANY LEFT JOIN (SELECT org_id, resource_type, resource_id, max(resource_version) AS buried FROM %[1]s.evidence_buried GROUP BY org_id, resource_type, resource_id)
	USING (org_id, resource_type, resource_id)
	WHERE resource_version > ifNull(buried, 0)`,
}

// The sink never replaces a view that the operator wrote.
func TestClickHouseKeepsCustomView(t *testing.T) {
	t.Parallel()
	server := clickhousetest.Start(t)
	for _, statement := range releasedSchema[:3] {
		server.Query(fmt.Sprintf(statement, "own"))
	}
	server.Query("CREATE VIEW own.evidence AS SELECT event_id FROM own.evidence_events")
	e := event(t, 1, "s")
	write(t, clickHouse(t, server.DSN("own")), e)
	if got := server.Query("SELECT * FROM own.evidence"); got != e.ID.String() {
		t.Errorf("got %s; want only the event's ID", got)
	}
}
