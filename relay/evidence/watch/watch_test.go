package watch

//test:package race

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

func get(t *testing.T, m *Monitor, path string) (status int, body string) {
	t.Helper()
	w := httptest.NewRecorder()
	m.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w.Code, w.Body.String()
}

func never(context.Context) error { return nil }

// The relay's activity is counted, and an unknown label value becomes "error".
func TestMetrics(t *testing.T) {
	claim := time.Date(2026, 12, 1, 9, 30, 0, 500e6, time.UTC)
	s := New(Options{Ready: never, RecoverAfter: time.Minute, Counts: func(context.Context) (evidence.Counts, error) {
		return evidence.Counts{ByState: map[evidence.State]int64{evidence.Poison: 3, "lost": 9}, Claimed: claim}, nil
	}})
	s.Batch(evidence.Success, 20*time.Millisecond, evidence.Batch{Claimed: 32, Delivered: 20, Retried: 8, Poisoned: 4, Recovered: 1})
	s.Batch(evidence.Idle, time.Millisecond, evidence.Batch{})
	s.Batch("a\nsecret", time.Millisecond, evidence.Batch{})
	s.Fenced(evidence.Alive, time.Millisecond)
	s.Fenced("", time.Millisecond)
	s.Fenced("secret", time.Millisecond)
	s.Wrote(3 * time.Millisecond)
	status, page := get(t, s, "/metrics")
	if status != http.StatusOK {
		t.Fatalf("got %d; want 200", status)
	}
	for _, want := range []string{
		"ibex_process_up 1", "ibex_relay_recover_after_seconds 60",
		`ibex_relay_batches_total{result="success"} 1`, `ibex_relay_batches_total{result="idle"} 1`, `ibex_relay_batches_total{result="error"} 1`,
		`ibex_relay_batches_total{result="database_error"} 0`, `ibex_relay_batches_total{result="sink_error"} 0`,
		"ibex_relay_claimed_total 32", "ibex_relay_delivered_total 20", "ibex_relay_retried_total 8", "ibex_relay_dead_letter_total 4", "ibex_relay_recovered_total 1",
		"ibex_relay_batch_duration_seconds_count 3", "ibex_relay_delivery_duration_seconds_count 1",
		`ibex_relay_fence_check_duration_seconds_count{result="alive"} 1`, `ibex_relay_fence_check_duration_seconds_count{result="error"} 2`,
		`ibex_relay_events{state="poison"} 3`, `ibex_relay_events{state="pending"} 0`, "ibex_relay_oldest_claim_timestamp_seconds 1.7961174005e+09",
	} {
		if !strings.Contains(page, "\n"+want+"\n") {
			t.Errorf("got no line %s", want)
		}
	}
	for _, not := range []string{"secret", "lost", "ibex_relay_oldest_waiting_timestamp_seconds 0"} {
		if strings.Contains(page, not) {
			t.Errorf("got %s in\n%s", not, page)
		}
	}
}

// If the outbox fails, a scrape omits only the outbox's own metrics.
func TestMetricsWithoutCounts(t *testing.T) {
	s := New(Options{Ready: never, Counts: func(context.Context) (evidence.Counts, error) { return evidence.Counts{}, errors.New("down") }})
	if status, page := get(t, s, "/metrics"); status != http.StatusOK || !strings.Contains(page, "ibex_process_up 1") || strings.Contains(page, "ibex_relay_events") {
		t.Errorf("got %d\n%s\nwant all but the events", status, page)
	}
}

func TestResponses(t *testing.T) {
	asks, down, now := 0, errors.New("the sink: it is down"), time.Now()
	s := New(Options{Ready: func(context.Context) error { asks++; return down }, Now: func() time.Time { return now }})
	tests := []struct {
		path   string
		later  time.Duration
		err    error
		status int
		body   string
		asks   int
	}{
		{"/health", 0, down, 200, `{"ok":true,"problems":[]}`, 0},
		{"/ready", 0, down, 503, `{"ok":false,"problems":["the sink: it is down"]}`, 1},
		{"/ready", 900 * time.Millisecond, nil, 503, `{"ok":false,"problems":["the sink: it is down"]}`, 1},
		{"/ready", 100 * time.Millisecond, nil, 200, `{"ok":true,"problems":[]}`, 2},
		{"/ready", -time.Hour, down, 503, `{"ok":false,"problems":["the sink: it is down"]}`, 3},
		{"/", 0, nil, 404, `{"ok":false,"problems":["not found: use /health, /ready or /metrics"]}`, 3},
	}
	for _, tt := range tests {
		now, down = now.Add(tt.later), tt.err
		if status, body := get(t, s, tt.path); status != tt.status || body != tt.body || asks != tt.asks {
			t.Errorf("%s: got %d %s after %d questions; want %d %s after %d", tt.path, status, body, asks, tt.status, tt.body, tt.asks)
		}
	}
	w := httptest.NewRecorder()
	s.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/ready", nil))
	if w.Code != http.StatusMethodNotAllowed || w.Header().Get("Allow") != "GET, HEAD" {
		t.Errorf("POST: got %d, %q; want 405", w.Code, w.Header().Get("Allow"))
	}
}

// After a failed batch, the relay is not ready until a batch succeeds, even if the
// readiness checks pass.
func TestReadyAfterBatches(t *testing.T) {
	const ready, claim = "", "the outbox: no events can be claimed"
	const outbox, sink = "the outbox: the last batch failed", "the sink: the last batch failed"
	s := New(Options{Ready: never})
	for i, tt := range []struct {
		result             evidence.Result
		claimed, delivered int
		want               string
	}{
		{evidence.Idle, 0, 0, ready},
		{evidence.SinkError, 3, 1, sink},
		{evidence.Idle, 0, 0, sink}, // the events are waiting for a retry
		{evidence.DatabaseError, 0, 0, claim},
		{evidence.Idle, 0, 0, sink},
		{evidence.Success, 2, 0, sink}, // both became poison without reaching the sink
		{evidence.Success, 3, 3, ready},
		{evidence.DatabaseError, 0, 0, claim},
		{evidence.Idle, 0, 0, ready},
		{evidence.DatabaseError, 3, 0, outbox},
		{evidence.Idle, 0, 0, outbox},
		{evidence.Success, 1, 0, ready},
	} {
		s.Batch(tt.result, time.Millisecond, evidence.Batch{Claimed: tt.claimed, Delivered: tt.delivered})
		status, body := http.StatusOK, `{"ok":true,"problems":[]}`
		if tt.want != ready {
			status, body = http.StatusServiceUnavailable, `{"ok":false,"problems":["`+tt.want+`; see the relay's log"]}`
		}
		if gotStatus, got := get(t, s, "/ready"); gotStatus != status || got != body {
			t.Errorf("after batch %d, %s: got %d %s; want %d %s", i, tt.result, gotStatus, got, status, body)
		}
	}
}

func TestServe(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- New(Options{Ready: never}).Serve(ctx, l) }()
	resp, err := http.Get("http://" + l.Addr().String() + "/ready")
	if err != nil {
		t.Fatal(err)
	}
	body, err := io.ReadAll(resp.Body)
	resp.Body.Close()
	if err != nil || resp.StatusCode != 200 || string(body) != `{"ok":true,"problems":[]}` {
		t.Errorf("got %d %s, %v", resp.StatusCode, body, err)
	}
	stop()
	if err := <-ended; err != nil {
		t.Errorf("got %v; want nil", err)
	}
}

// The alerting rules and the docs name only existing metrics, and the docs list all of them.
func TestDocs(t *testing.T) {
	s := New(Options{Ready: never, Counts: func(context.Context) (evidence.Counts, error) {
		return evidence.Counts{Oldest: time.Now(), Claimed: time.Now()}, nil
	}})
	_, page := get(t, s, "/metrics")
	types := make(map[string]string)
	for _, m := range regexp.MustCompile(`(?m)^# TYPE (\S+) (\S+)$`).FindAllStringSubmatch(page, -1) {
		types[m[1]] = m[2]
	}
	doc := func(name string) string {
		b, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", name))
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	var rules struct {
		Groups []struct {
			Name  string
			Rules []struct {
				Alert, Expr         string
				Labels, Annotations map[string]string
			}
		}
	}
	if err := yaml.Unmarshal([]byte(doc("alerts.yaml")), &rules); err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, g := range rules.Groups {
		if g.Name != "agentmbx-evidence" {
			continue
		}
		for _, r := range g.Rules {
			found++
			names := regexp.MustCompile(`ibex_\w+`).FindAllString(r.Expr, -1)
			for _, name := range names {
				if types[name] == "" {
					t.Errorf("%s is about %s, which no relay exports", r.Alert, name)
				}
			}
			if len(names) == 0 || r.Annotations["summary"] == "" || r.Annotations["do"] == "" || r.Labels["severity"] == "" {
				t.Errorf("%s: want a metric, a severity, a summary and what to do", r.Alert)
			}
			if !strings.Contains(doc("alerts_test.yaml"), `alertname="`+r.Alert+`"`) {
				t.Errorf("%s has no test in alerts_test.yaml", r.Alert)
			}
		}
	}
	if found != 4 {
		t.Errorf("got %d rules; want 4", found)
	}
	described := make(map[string]string)
	for _, m := range regexp.MustCompile("(?m)^\\| `(ibex_\\w+)` \\| (\\w+) \\|").FindAllStringSubmatch(doc("integrations/evidence.md"), -1) {
		described[m[1]] = m[2]
	}
	for name, kind := range types {
		if described[name] != kind {
			t.Errorf("docs/integrations/evidence.md: %s is described as %q; want %s", name, described[name], kind)
		}
	}
	for name := range described {
		if types[name] == "" {
			t.Errorf("docs/integrations/evidence.md: no relay exports %s", name)
		}
	}
}
