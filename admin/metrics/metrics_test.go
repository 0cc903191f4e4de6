package metrics_test

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/metrics"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// Counters count each event once, and gauges show the current state.
func TestScrapeDescribesTheRelay(t *testing.T) {
	r := newRig(t)
	r.populate()
	s := r.scrape()
	s.is(
		"agentmbx_up", "1", "agentmbx_ready", "1", "agentmbx_enrolments", "2", "agentmbx_retention_seconds", "1.2096e+06",
		`agentmbx_items{status="queued"}`, "4", `agentmbx_items{status="held"}`, "0",
		"agentmbx_items_accepted_total", "4", "agentmbx_items_duplicate_total", "1", "agentmbx_items_pulled_total", "4",
		`agentmbx_items_refused_total{reason="malformed"}`, "1", `agentmbx_items_refused_total{reason="rate"}`, "0",
		`agentmbx_http_requests_total{code="200",method="POST",route="/v2/relay/items"}`, "6",
		`agentmbx_http_requests_total{code="400",method="GET",route="/v2/relay/items"}`, "1",
		`agentmbx_refusals_total{code="BAD_QUERY"}`, "1",
		`agentmbx_http_request_duration_seconds_count{method="GET",route="/v2/relay/items"}`, "3",
		"agentmbx_long_poll_wait_seconds_count", "1",
		`agentmbx_job_runs_total{job_name="backup",outcome="ok"}`, "1", `agentmbx_job_last_failed{job_name="drill"}`, "0",
		`agentmbx_job_scheduled{job_name="backup"}`, "1", `agentmbx_job_scheduled{job_name="verify"}`, "0",
		"agentmbx_jwks_keys", "2", "agentmbx_jwks_usable", "1", "agentmbx_jwks_last_fetch_failed", "0",
		"agentmbx_next_expiry_timestamp_seconds", "1.792152e+09",
		"agentmbx_oldest_item_timestamp_seconds", "1.7909424e+09", "agentmbx_backup_newest_timestamp_seconds", "1.7909424e+09",
		"agentmbx_disk_size_bytes", "1.073741824e+09", "agentmbx_disk_free_bytes", "5.36870912e+08", "agentmbx_disk_low", "0",
		"agentmbx_commit_errors_total", "0", "agentmbx_clock_suspected", "0",
	)
	if n, m := s.value("agentmbx_commit_calls_count"), s.value("agentmbx_commit_sync_seconds_count"); n == "0" || n != m {
		t.Errorf("commits: got %s, of which %s were timed; want all, and some", n, m)
	}
	if !strings.Contains(s.text, `agentmbx_build_info{goversion="go1.`) {
		t.Error("no build info")
	}
}

// A request's duration excludes its long-poll wait.
func TestDurationLeavesOutTheWait(t *testing.T) {
	r := newRig(t)
	r.metrics.ObserveRequest(server.CompletedRequest{Method: "GET", Route: "/v2/relay/items", Status: 200, Took: 2 * time.Millisecond, Waited: 20 * time.Second})
	r.scrape().is(`agentmbx_http_request_duration_seconds_bucket{method="GET",route="/v2/relay/items",le="0.0025"}`, "1",
		"agentmbx_long_poll_wait_seconds_sum", "20")
}

func TestExpositionIsClean(t *testing.T) {
	r := newRig(t)
	r.populate()
	problems, err := promlint.New(strings.NewReader(r.scrape().text)).Lint()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}
}

// Arbitrary requests must not create new series.
func TestFloodMakesNoSeries(t *testing.T) {
	if testing.Short() {
		t.Skip("bulk test: see make test-full")
	}
	r := newRig(t)
	r.populate()
	alpha := r.enrol("gamma")
	r.do(nil, "GET", "/x", "")
	r.do(alpha, "GET", "/x", "")
	r.do(nil, "HEAD", "/healthz", "")
	r.do(nil, "GET", "/v2/relay/items", "")
	r.scrape() // the first scrape adds its own series
	before := r.scrape().series()
	random := rand.New(rand.NewPCG(7, 7))
	word := func(of string, limit int) string {
		b := make([]byte, 1+random.IntN(limit))
		for i := range b {
			b[i] = of[random.IntN(len(of))]
		}
		return string(b)
	}
	const letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	for i := range 10_000 {
		method, target := word(letters, 12), "/"+word("abc/%2Fé-._~01", 60)
		switch i % 4 {
		case 1:
			method = "GET"
		case 2:
			target = "/v2/relay/items" // with an unsupported method
			method += "X"
		case 3:
			target = "/v2/relay/items?" + word("abc=&%", 40)
			method = "GET"
		}
		q, err := http.NewRequest(method, r.url, nil)
		if err != nil {
			continue
		}
		q.URL.Opaque = strings.TrimPrefix(r.url, "http:") + strings.ReplaceAll(target, "%", "%25")
		q.Header.Set("X-Mbx-Host", word(letters, 30))
		q.Header.Set("User-Agent", word(letters, 30))
		q.Header.Set("X-Mbx-Key", word(letters, 50))
		if status, _, text := r.send(q); status != 401 {
			t.Fatalf("%s %q: got %d %s; want 401", method, target, status, text)
		}
	}
	s := r.scrape()
	if after := s.series(); after != before {
		t.Errorf("got %d series; want the %d of before", after, before)
	}
	if n := s.value(`agentmbx_http_requests_total{code="401",method="other",route="other"}`); len(n) < 4 {
		t.Errorf("got %s other requests; want thousands", n)
	}
}

// Even if a bug produced endless error codes, the number of series stays bounded.
func TestCodesAreBounded(t *testing.T) {
	r := newRig(t)
	for i := range 1000 {
		r.metrics.ObserveRequest(server.CompletedRequest{Method: "GET", Route: "/x", Status: 400, Code: fmt.Sprint("CODE_", i)})
	}
	if n := strings.Count(r.scrape().text, "\nagentmbx_refusals_total{"); n != 65 {
		t.Errorf("got %d series of codes; want 64 and other", n)
	}
}

// The number of series does not depend on the number of queues or items.
func TestQueuesMakeNoSeries(t *testing.T) {
	r := newRig(t)
	r.populate()
	r.scrape() // the first scrape adds its own series
	before := r.scrape().series()
	fill(t, r.SQLite, 2000)
	s := r.scrape()
	s.is(`agentmbx_items{status="queued"}`, "2004")
	if after := s.series(); after != before {
		t.Errorf("got %d series; want the %d of before", after, before)
	}
}

// fill queues items, a hundred for each target.
func fill(t testing.TB, st *sqlite.Store, n int) {
	t.Helper()
	for at := 0; at < n; {
		err := st.Update(t.Context(), func(tx store.Tx) error {
			for range min(1000, n-at) {
				target := sha256.Sum256(fmt.Appendf(nil, "target %d", at/100))
				it := store.Item{Target: target, Kind: store.KindEnvelope, ID: fmt.Sprintf("item-%d", at), Sender: sha256.Sum256([]byte("sender")),
					SenderHost: "sender", AcceptedAt: time.Unix(1.8e9, 0), ExpiresAt: time.Unix(1.9e9, 0), Wire: []byte("wire")}
				if _, err := tx.Insert(it); err != nil {
					return err
				}
				at++
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// RequireToken serves metrics only to a request with exactly the right bearer token.
func TestGuarded(t *testing.T) {
	const token = "mbxa_0123456789abcdef0123456789abcdef"
	m := metrics.New(metrics.Options{})
	h := metrics.RequireToken(m, sha256.Sum256([]byte(token)))
	for _, tt := range []struct {
		name   string
		lines  []string
		status int
	}{
		{"the token", []string{"Bearer " + token}, 200},
		{"a lower-case scheme", []string{"bearer " + token}, 200},
		{"none", nil, 401},
		{"empty", []string{""}, 401},
		{"no scheme", []string{token}, 401},
		{"another scheme", []string{"Basic " + token}, 401},
		{"longer", []string{"Bearer " + token + "0"}, 401},
		{"shorter", []string{"Bearer " + token[:len(token)-1]}, 401},
		{"twice", []string{"Bearer " + token, "Bearer " + token}, 401},
	} {
		q, w := httptest.NewRequest("GET", "/metrics", nil), httptest.NewRecorder()
		q.Header["Authorization"] = tt.lines
		h.ServeHTTP(w, q)
		if w.Code != tt.status || strings.Contains(w.Body.String(), "agentmbx_up") != (tt.status == 200) {
			t.Errorf("%s: got %d; want %d", tt.name, w.Code, tt.status)
		}
		if asks := w.Header().Get("WWW-Authenticate"); (asks == "Bearer") != (tt.status == 401) {
			t.Errorf("%s: got WWW-Authenticate %q", tt.name, asks)
		}
		if strings.Contains(w.Body.String(), token) {
			t.Errorf("%s: the response contains the token", tt.name)
		}
	}
}

func TestHead(t *testing.T) {
	r := newRig(t)
	status, header, body := r.do(nil, "HEAD", "/metrics", "")
	if status != 200 || body != "" || len(header.Get("Content-Length")) < 4 || !strings.HasPrefix(header.Get("Content-Type"), "text/plain; version=0.0.4") {
		t.Errorf("got %d %v %q; want the header of a page", status, header, body)
	}
	for _, method := range []string{"POST", "PUT", "OPTIONS"} {
		if status, _, _ := r.do(nil, method, "/metrics", ""); status != 401 {
			t.Errorf("%s: got %d; want 401, as of any other path", method, status)
		}
	}
}

// Without a metrics handler, /metrics is treated like any unknown path.
func TestMetricsOffThePort(t *testing.T) {
	r := newRig(t, func(o *server.Options) { o.Metrics = nil })
	if status, _, text := r.do(nil, "GET", "/metrics", ""); status != 401 || strings.Contains(text, "agentmbx") {
		t.Errorf("got %d %s; want 401", status, text)
	}
	alpha := r.enrol("alpha")
	if status, _, _ := r.do(alpha, "GET", "/metrics", ""); status != 404 {
		t.Errorf("a host: got %d; want 404", status)
	}
}

// The mail port serves no profiles, even to an enrolled host.
func TestNoProfilesOnThePort(t *testing.T) {
	r := newRig(t)
	alpha := r.enrol("alpha")
	for _, path := range []string{"/debug/pprof/", "/debug/pprof/heap", "/debug/pprof/profile?seconds=1"} {
		if status, _, _ := r.do(nil, "GET", path, ""); status != 401 {
			t.Errorf("%s: got %d; want 401", path, status)
		}
		if status, _, _ := r.do(alpha, "GET", path, ""); status != 404 {
			t.Errorf("%s, of a host: got %d; want 404", path, status)
		}
	}
}

// Every job's counters start at 0, because Prometheus would see no increase if the first
// failure created the series.
func TestRunsBeginAtZero(t *testing.T) {
	status, text := get(metrics.New(metrics.Options{Hosted: true}))
	got, list := scraped{t, text}, admin.JobNames(true)
	for _, job := range list {
		for _, outcome := range []string{"ok", "failed", "crashed"} {
			series := fmt.Sprintf("agentmbx_job_runs_total{job_name=%q,outcome=%q}", job, outcome)
			if v := got.value(series); status != 200 || v != "0" {
				t.Errorf("%s: got %d, %q; want 0", series, status, v)
			}
		}
	}
	if n := strings.Count(text, "\nagentmbx_job_runs_total{"); n != 3*len(list) {
		t.Errorf("got %d series; want those of the %d jobs", n, len(list))
	}
	if _, text := get(metrics.New(metrics.Options{})); strings.Contains(text, `"`+admin.JobJWKS+`"`) {
		t.Error("got the jwks job; want it only on a hosted relay")
	}
}

// Alert deliveries are counted by state.
func TestScrapeOfDeliveries(t *testing.T) {
	r := newRig(t)
	if err := r.SQLite.Update(t.Context(), func(tx store.Tx) error {
		return tx.PutDelivery(store.Delivery{ID: "a", Channel: "ops", Kind: "crashed", Alerts: 1, State: store.DeliveryReview,
			CreatedAt: r.Now(), StartedAt: r.Now(), EndedAt: r.Now(), Attempts: 1, Parts: 1})
	}); err != nil {
		t.Fatal(err)
	}
	r.scrape().is(`agentmbx_deliveries{state="needs-review"}`, "1", `agentmbx_deliveries{state="pending"}`, "0", "agentmbx_problems", "1")
}
