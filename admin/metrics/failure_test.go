package metrics_test

import (
	"context"
	"errors"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/metrics"
	"github.com/agentmbx/agentmbx/relay"
)

// Scrapes still work on a full disk, and report that mail is refused.
func TestScrapeOfAFullDisk(t *testing.T) {
	r := newRig(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	r.push(alpha, mail(alpha, beta))
	r.free.Store(0)
	if status, text := r.push(alpha, mail(alpha, beta)); status != 503 || !strings.Contains(text, "STORE_FULL") {
		t.Fatalf("got %d %s; want 503 STORE_FULL", status, text)
	}
	r.scrape().is("agentmbx_up", "1", "agentmbx_disk_low", "1", "agentmbx_disk_free_bytes", "0", "agentmbx_problems", "1", "agentmbx_ready", "1",
		`agentmbx_refusals_total{code="STORE_FULL"}`, "1", `agentmbx_http_requests_total{code="503",method="POST",route="/v2/relay/items"}`, "1",
		`agentmbx_items{status="queued"}`, "1")
	r.free.Store(device / 2)
	if status, text := r.push(alpha, mail(alpha, beta)); status != 200 {
		t.Fatalf("after freeing space: got %d %s", status, text)
	}
	r.scrape().is("agentmbx_disk_low", "0", "agentmbx_problems", "0", `agentmbx_items{status="queued"}`, "2")
}

// With the store closed, a scrape still has the process metrics and the counters.
func TestScrapeWithoutAStore(t *testing.T) {
	r := newRig(t)
	r.populate()
	if err := r.SQLite.Close(); err != nil {
		t.Fatal(err)
	}
	s := r.scrape()
	s.is("agentmbx_up", "0", "agentmbx_ready", "0", "agentmbx_items_accepted_total", "4", "agentmbx_enrolments", "")
	if !strings.Contains(s.text, "\nprocess_resident_memory_bytes ") || !strings.Contains(s.text, "\ngo_goroutines ") {
		t.Error("the process metrics are missing")
	}
}

// source is a metrics.Source that counts its calls and delegates to status.
type source struct {
	calls  atomic.Int64
	status func(ctx context.Context) (admin.Status, error)
}

func (s *source) Status(ctx context.Context) (admin.Status, error) {
	s.calls.Add(1)
	return s.status(ctx)
}

func attachedRelay(s *source) *metrics.Metrics {
	m := metrics.New(metrics.Options{})
	m.Attach(s, func() relay.Counts { return relay.Counts{} })
	return m
}

func get(m *metrics.Metrics) (status int, text string) {
	w := httptest.NewRecorder()
	m.ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	return w.Code, w.Body.String()
}

func TestScrapeBeforeARelayServes(t *testing.T) {
	if status, text := get(metrics.New(metrics.Options{})); status != 200 || !strings.Contains(text, "\nagentmbx_up 0\n") || !strings.Contains(text, "\nagentmbx_ready 0\n") {
		t.Errorf("got %d; want 200 and a relay that is not up", status)
	}
}

func TestScrapeOfARelayThatFails(t *testing.T) {
	for name, fail := range map[string]func(context.Context) (admin.Status, error){
		"an error": func(context.Context) (admin.Status, error) {
			return admin.Status{}, errors.New("the disk is on fire")
		},
		"a panic": func(context.Context) (admin.Status, error) { panic("a bug") },
	} {
		if status, text := get(attachedRelay(&source{status: fail})); status != 200 || !strings.Contains(text, "\nagentmbx_up 0\n") {
			t.Errorf("%s: got %d; want 200 and a relay that is not up", name, status)
		}
	}
}

// If the store hangs, scrapes time out after 5 s and share a single Status call. They
// recover when the store does.
func TestScrapeOfARelayThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := make(chan struct{})
		s := &source{status: func(context.Context) (admin.Status, error) { <-hang; return admin.Status{}, nil }}
		m := attachedRelay(s)
		for range 3 {
			began := time.Now()
			var all sync.WaitGroup
			for range 50 {
				all.Go(func() {
					if status, text := get(m); status != 200 || !strings.Contains(text, "\nagentmbx_up 0\n") {
						t.Errorf("got %d; want 200 and a relay that is not up", status)
					}
				})
			}
			all.Wait()
			if took := time.Since(began); took != 5*time.Second {
				t.Errorf("50 scrapes took %s; want 5s", took)
			}
			time.Sleep(2 * time.Second) // synctest's fake clock
		}
		if n := s.calls.Load(); n != 1 {
			t.Errorf("the relay was asked %d times; want once", n)
		}
		close(hang)
		synctest.Wait()
		if _, text := get(m); !strings.Contains(text, "\nagentmbx_up 1\n") {
			t.Error("after it: not up")
		}
	})
}

// All scrapes within a second share one Status call.
func TestConcurrentScrapesShareOneStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &source{status: func(context.Context) (admin.Status, error) {
			time.Sleep(100 * time.Millisecond) // synctest's fake clock
			return admin.Status{}, nil
		}}
		m := attachedRelay(s)
		var all sync.WaitGroup
		for range 100 {
			all.Go(func() {
				if status, _ := get(m); status != 200 {
					t.Errorf("got %d; want 200", status)
				}
			})
		}
		all.Wait()
		time.Sleep(999 * time.Millisecond) // just under pageLifetime
		get(m)
		if n := s.calls.Load(); n != 1 {
			t.Errorf("asked %d times; want once", n)
		}
		time.Sleep(time.Millisecond) // the page expires
		get(m)
		if n := s.calls.Load(); n != 2 {
			t.Errorf("a second later: asked %d times; want twice", n)
		}
	})
}

// While the store hangs, scrapes beyond maxWaiting get a 503 response.
func TestScrapesThatWaitAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &source{status: func(ctx context.Context) (admin.Status, error) { <-ctx.Done(); return admin.Status{}, ctx.Err() }}
		m := attachedRelay(s)
		var all sync.WaitGroup
		var busy atomic.Int64
		for range 1000 {
			all.Go(func() {
				if status, text := get(m); status == 503 && strings.Contains(text, `"BUSY"`) {
					busy.Add(1)
				}
			})
		}
		all.Wait()
		if n := busy.Load(); n != 1000-256 {
			t.Errorf("got %d refused; want %d", n, 1000-256)
		}
	})
}

// A hundred concurrent scrapes all succeed while pushes are in progress.
func TestAHundredScrapes(t *testing.T) {
	r := newRig(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	bodies := make([]string, 20)
	for i := range bodies {
		bodies[i] = mail(alpha, beta)
	}
	var all sync.WaitGroup
	all.Go(func() {
		for _, b := range bodies {
			r.push(alpha, b)
		}
	})
	for range 100 {
		all.Go(func() {
			r.Clock.Advance(time.Second)
			if status, _, text := r.do(nil, "GET", "/metrics", ""); status != 200 || !strings.Contains(text, "\nagentmbx_up 1\n") {
				t.Errorf("got %d %.100s; want 200 and all of it", status, text)
			}
		})
	}
	all.Wait()
	r.scrape().is("agentmbx_items_accepted_total", "20")
}
