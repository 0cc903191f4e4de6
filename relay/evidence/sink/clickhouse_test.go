package sink_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/evidence/sink/clickhousetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func clickHouse(t *testing.T, dsn string) *sink.ClickHouse {
	t.Helper()
	c, err := sink.NewClickHouse(dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// is18 reports whether the server is Debian's 18.16, and not the current engine.
func is18(server *clickhousetest.Server) bool {
	return strings.HasPrefix(server.Query("SELECT version()"), "18.")
}

// as returns dsn with a user who has no password.
func as(user, dsn string) string {
	return "http://" + user + "@" + strings.SplitAfter(dsn, "@")[1]
}

// 10,000 events are stored once each, although they are written three times and the server
// restarts in between.
func TestClickHouse(t *testing.T) {
	t.Parallel()
	server := clickhousetest.Start(t)
	ctx := t.Context()
	c := clickHouse(t, server.DSN("default"))
	for range 2 { // the second call finds the tables in place
		if err := c.Ready(ctx); err != nil {
			t.Fatal(err)
		}
	}
	const n = 10_000
	events := make([]evidence.Event, n)
	for i := range events {
		events[i] = event(t, i, fmt.Sprint("s-", i%100))
	}
	for round := range 3 {
		for i := 0; i < n; i += 1000 {
			if failed, err := c.Write(ctx, events[i:i+1000]); err != nil || len(failed) > 0 {
				t.Fatalf("got %v, %v; want them written", failed, err)
			}
		}
		if round == 1 {
			server.Stop()
			if _, err := c.Write(ctx, events[:1]); err == nil {
				t.Error("got nil from a server that is stopped; want an error")
			}
			server.Start()
		}
		for _, of := range []string{"evidence_events FINAL", "evidence"} {
			if got := server.Query("SELECT count() FROM " + of); got != fmt.Sprint(n) {
				t.Errorf("round %d: got %s events in %s; want %d", round+1, got, of, n)
			}
		}
	}

	// Every field is stored intact, including unusual characters.
	e := event(t, 7, "s-7")
	e.Aggregate, e.Payload = "run \"é\" \\ 😀 \u2028", []byte(`{"text":"a\u0000b\nc","n":1e-7}`)
	e = checked(t, e)
	if _, err := c.Write(ctx, []evidence.Event{e}); err != nil {
		t.Fatal(err)
	}
	got := server.Query("SELECT aggregate_id, payload, payload_sha256, toString(aggregate_seq), event_type, resource_id, occurred_at_ms, toString(occurred_at) FROM evidence WHERE event_id = '" + e.ID.String() + "' FORMAT JSONCompact")
	for _, want := range []string{`"run \"é\" \\ 😀 `, `"{\"n\":1e-7,\"text\":\"a\\u0000b\\nc\"}"`, e.Digest, `"7"`, e.Type, "s-7", fmt.Sprint(e.At.UnixMilli()), e.At.Format("2006-01-02 15:04:05")} {
		if !strings.Contains(got, want) {
			t.Errorf("got %s; want %s in it", got, want)
		}
	}
}

// The view hides the events of a deleted resource, including late ones. A later version of
// the resource is unaffected.
func TestClickHouseTombstones(t *testing.T) {
	t.Parallel()
	server := clickhousetest.Start(t)
	c := clickHouse(t, server.DSN(""))
	if err := c.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	testBury(t, c, func() string {
		read := func(nulls int) string {
			return server.Query(fmt.Sprint("SELECT resource_id, resource_version, aggregate_seq FROM evidence ORDER BY resource_id, resource_version, aggregate_seq SETTINGS join_use_nulls = ", nulls, " FORMAT TSV"))
		}
		usual, nulls := read(0), read(1)
		if usual != nulls {
			t.Errorf("got\n%s\nby a user with join_use_nulls; want\n%s", nulls, usual)
		}
		return usual
	})
}

// Errors from a real server are explained without repeating its message.
func TestClickHouseRefusals(t *testing.T) {
	t.Parallel()
	server := clickhousetest.Start(t)
	with := func(old, new string) string { return strings.Replace(server.DSN("default"), old, new, 1) }
	wrongPassword := "ClickHouse returned HTTP 403, code 516: wrong user name or password; check them in the URL"
	unknownUser := wrongPassword
	if is18(server) {
		wrongPassword = "ClickHouse returned HTTP 401, code 193: wrong password; check the password in the URL"
		unknownUser = "ClickHouse returned HTTP 401, code 192: unknown user; check the user name in the URL"
	}
	tests := []struct{ name, dsn, want string }{
		{"another password", with("s%2Fe", "x"), wrongPassword},
		{"an unknown user", with("relay:", "nobody:"), unknownUser},
		{"no user", "http://" + strings.SplitAfter(server.DSN("default"), "@")[1], unknownUser},
		{"no such database", with("/default", "/secret"), "ClickHouse returned HTTP 404, code 81: the database does not exist; create it"},
		{"a read-only user", as("reader", server.DSN("default")), "ClickHouse returned HTTP 500, code 164: the user is read-only; use one with readonly=0"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if err := clickHouse(t, tt.dsn).Ready(t.Context()); err == nil || err.Error() != tt.want {
				t.Errorf("got %v; want %s", err, tt.want)
			}
		})
	}
	t.Run("a table that was dropped", func(t *testing.T) {
		c := clickHouse(t, server.DSN("default"))
		write(t, c, event(t, 1, "s"))
		server.Query("DROP TABLE evidence_events")
		_, err := c.Write(t.Context(), []evidence.Event{event(t, 1, "s")})
		if err == nil || err.Error() != "ClickHouse returned HTTP 404, code 60: a table is missing; the next attempt creates it empty, so replay its events" {
			t.Errorf("got %v; want that it is missing", err)
		}
		write(t, c, event(t, 1, "s"))
		if err := c.Ready(t.Context()); err != nil {
			t.Error(err)
		}
	})
	t.Run("a table with other columns", func(t *testing.T) {
		server.Query("DROP TABLE evidence_events")
		server.Query("CREATE TABLE evidence_events (org_id UUID, payload UInt8) ENGINE = Memory")
		_, err := clickHouse(t, server.DSN("default")).Write(t.Context(), []evidence.Event{event(t, 1, "s")})
		if err == nil || !strings.HasSuffix(err.Error(), "evidence_events.event_id is missing; restore it as UUID, or rename the table to get a new one") {
			t.Errorf("got %v; want what is wrong, and nothing of the event", err)
		}
	})
}

// A rule that the operator added rejects single events, and the others are written. If it
// rejects all of them, Write returns an error, and the relay tries each again.
func TestClickHouseRefusesEvents(t *testing.T) {
	t.Parallel()
	server := clickhousetest.Start(t)
	tests := map[string]struct{ alter, want string }{
		"too long":       {"ADD COLUMN short FixedString(5) MATERIALIZED toFixedString(aggregate_id, 5)", "500, code 131"},
		"no number":      {"ADD COLUMN run UInt8 MATERIALIZED toUInt8(substring(aggregate_id, 5))", "400, code 6"},
		"against a rule": {"ADD COLUMN rule UInt8 MATERIALIZED throwIf(aggregate_id = 'run-x7')", "500, code 395"},
	}
	if !is18(server) {
		tests["against a constraint"] = struct{ alter, want string }{"ADD CONSTRAINT rule CHECK aggregate_id != 'run-x7'", "500, code 469"}
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			c := clickHouse(t, server.DSN("default"))
			server.Query("DROP TABLE IF EXISTS evidence_events")
			testkit.NoError(t, c.Ready(t.Context()))
			server.Query("ALTER TABLE evidence_events " + tt.alter)
			want := "ClickHouse returned HTTP " + tt.want + ": the table rejected a value; check its constraints and added columns"
			events := make([]evidence.Event, 11)
			var bad []evidence.Event
			for i := range events {
				events[i] = event(t, i, "s")
				if i == 0 || i == 6 || i == 7 {
					events[i].Aggregate = "run-x7"
					bad = append(bad, events[i])
				}
			}
			failed, err := c.Write(t.Context(), events)
			if err != nil || len(failed) != 3 || fmt.Sprint(failed[0]) != want || fmt.Sprint(failed[6]) != want || fmt.Sprint(failed[7]) != want {
				t.Errorf("got %v, %v; want 0, 6 and 7 refused: %s", failed, err, want)
			}
			if got := server.Query("SELECT count() FROM evidence"); got != "8" {
				t.Errorf("got %s events; want the 8 others", got)
			}
			for _, events := range [][]evidence.Event{bad, bad[:1]} {
				if failed, err := c.Write(t.Context(), events); len(failed) > 0 || fmt.Sprint(err) != want {
					t.Errorf("got %v, %v where none is taken; want the error %s", failed, err, want)
				}
			}
		})
	}
}

// A batch that is too large is split. An error that is not about the data fails the batch
// after one request.
func TestClickHouseParts(t *testing.T) {
	events := make([]evidence.Event, 32)
	for i := range events {
		size := 200_000
		if i == 3 {
			size = 1 << 20
		}
		events[i] = event(t, i, "s")
		events[i].Payload = fmt.Appendf(nil, `{"text":%q}`, strings.Repeat("x", size))
	}
	const tooLarge = "ClickHouse returned HTTP 413: the request is too large; raise the limit of the server or its proxy"
	tests := []struct {
		name    string
		limit   int64 // a proxy's limit on the request size
		status  int
		body    string
		refused string // the error for the oversized event
		want    string // the error for the whole batch
		parts   bool
	}{
		{"a large limit", 10 << 20, 200, "", "", "", false},
		{"a limit below the largest", 1 << 20, 200, "", tooLarge, "", true},
		{"a limit below all", 100_000, 200, "", "", tooLarge, true},
		{"a server that fails", 10 << 20, 500, "oops", "", "ClickHouse returned HTTP 500: see the log of the server or its proxy", false},
		{"no memory", 10 << 20, 500, "Code: 241, e.displayText() = …", "", "ClickHouse returned HTTP 500, code 241: the server is out of memory; raise its limit or send smaller batches", false},
		{"no right", 10 << 20, 403, "Code: 497. DB::Exception: …", "", "ClickHouse returned HTTP 403, code 497: the user lacks a privilege; grant CREATE TABLE, CREATE VIEW, DROP VIEW, INSERT and SELECT on the database", false},
		{"other columns", 10 << 20, 500, "Code: 16, e.displayText() = …", "", "ClickHouse returned HTTP 500, code 16: a table or a view that depends on it lacks a column; restore the column", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inserts, taken := 0, 0
			server := clickhousetest.Mock(t, func(w http.ResponseWriter, r *http.Request) {
				inserts++
				if r.ContentLength > tt.limit {
					w.Header().Set("Connection", "close")
					w.Header().Set("Content-Length", "0")
					w.WriteHeader(http.StatusRequestEntityTooLarge) // before reading the body
					w.(http.Flusher).Flush()
					// Closing with unread data would reset the connection, and a slow client would miss the response.
					_, _ = io.Copy(io.Discard, r.Body)
					return
				}
				body, err := io.ReadAll(r.Body)
				if err != nil {
					t.Error(err)
				}
				w.WriteHeader(tt.status)
				_, _ = io.WriteString(w, tt.body)
				if tt.status == 200 {
					taken += bytes.Count(body, []byte("\n"))
				}
			})
			failed, err := clickHouse(t, server.URL).Write(t.Context(), events)
			if got := fmt.Sprint(err); got != tt.want && (err != nil || tt.want != "") {
				t.Errorf("got %v; want %s", err, tt.want)
			}
			want := len(events)
			if tt.refused != "" {
				want--
				if len(failed) != 1 || fmt.Sprint(failed[3]) != tt.refused {
					t.Errorf("got %v refused; want one: %s", failed, tt.refused)
				}
			} else if len(failed) > 0 {
				t.Errorf("got %v refused; want none", failed)
			}
			if tt.want != "" {
				want = 0
			}
			if taken != want || inserts > 1 != tt.parts {
				t.Errorf("got %d events taken of %d inserts; want %d, in parts: %v", taken, inserts, want, tt.parts)
			}
		})
	}
}

// An error is recognised in the old and the new format, and after status 200 in the body or
// a header.
func TestClickHouseResponses(t *testing.T) {
	tests := []struct {
		name   string
		status int
		header string
		body   string
		want   string
	}{
		{"done", 200, "", "", ""},
		{"done, and a newline", 200, "", "\n", ""},
		{"an error in the body", 200, "", "1\n2\nCode: 241, e.displayText() = DB::Exception: secret, e.what() = DB::Exception\n", "ClickHouse returned HTTP 200, code 241: the server is out of memory; raise its limit or send smaller batches"},
		{"an error in a header", 200, "252", "", "ClickHouse returned HTTP 200, code 252: the table has too many parts; inserts resume when the server has merged them"},
		{"newer words", 500, "27", "Code: 27. DB::Exception: secret. (CANNOT_PARSE_INPUT_ASSERTION_FAILED)", "ClickHouse returned HTTP 500, code 27: the table rejected a value; check its constraints and added columns"},
		{"a tagged error after the header", 200, "", "\r\n__exception__\r\nabcdefghijklmnop\r\nCode: 243. DB::Exception: secret\n33 abcdefghijklmnop\r\n__exception__\r\n", "ClickHouse returned HTTP 200, code 243: the server's disk is full; free some space"},
		{"a proxy's error", 502, "", "<html>secret</html>", "ClickHouse returned HTTP 502: see the log of the server or its proxy"},
		{"a redirect", 302, "", "", "ClickHouse returned HTTP 302: see the log of the server or its proxy"},
		{"somebody else", 200, "", "<html>secret</html>", "the response did not come from ClickHouse: check the host and port of its HTTP interface"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			server := clickhousetest.Mock(t, func(w http.ResponseWriter, r *http.Request) {
				if strings.Contains(r.URL.String(), "pass") || r.Header.Get("X-ClickHouse-Key") != "pass:word" {
					t.Errorf("got %s and the key %q; want the password in its header alone", r.URL, r.Header.Get("X-ClickHouse-Key"))
				}
				if tt.header != "" {
					w.Header().Set("X-ClickHouse-Exception-Code", tt.header)
				}
				if tt.status == 302 {
					w.Header().Set("Location", "/elsewhere")
				}
				w.WriteHeader(tt.status)
				_, _ = io.WriteString(w, tt.body)
			})
			_, err := clickHouse(t, strings.Replace(server.URL, "http://", "clickhouse://user:pass%3Aword@", 1)).Write(t.Context(), []evidence.Event{event(t, 1, "s")})
			if got := fmt.Sprint(err); got != tt.want && (err != nil || tt.want != "") {
				t.Errorf("got %v; want %s", err, tt.want)
			}
		})
	}
}

// Neither a response that breaks off nor a server that accepts anything counts as delivery.
func TestClickHouseFalseSuccess(t *testing.T) {
	brokenOff := clickhousetest.Mock(t, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "10") })
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer other.Close()
	for dsn, want := range map[string]string{brokenOff.URL: "incomplete response", other.URL: "did not come from ClickHouse"} {
		if _, err := clickHouse(t, dsn).Write(t.Context(), []evidence.Event{event(t, 1, "s")}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v; want %s", err, want)
		}
	}
}

func TestClickHouseDSN(t *testing.T) {
	for _, dsn := range []string{"", "secret", "http://", "ftp://secret@host/db", "http://secret@host:8123/db?x=1", "http://secret@host:8123/db#x", "http://a:secret%0a@host/", "http://secret:%zz@host/", "tcp://secret@host:9000"} {
		if _, err := sink.NewClickHouse(dsn); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v; want an error that does not repeat it", dsn, err)
		}
	}
	// Network errors leave out the address.
	untrusted, closed := httptest.NewTLSServer(nil), testkit.ReservePort(t).Addr()
	defer untrusted.Close()
	for _, dsn := range []string{"http://secret:secret@" + closed + "/secret", "https://secret@" + untrusted.Listener.Addr().String()} {
		err := clickHouse(t, dsn).Ready(t.Context())
		if err == nil || strings.Contains(err.Error(), "secret") || strings.Contains(err.Error(), "127.0.0.1") {
			t.Errorf("%s: got %v; want an error without the address", dsn, err)
		}
	}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	if err := clickHouse(t, "http://"+closed).Ready(over); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v; want the context's end", err)
	}
}
