package metrics

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"log/slog"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/common/expfmt"
)

const (
	// pageLifetime is how long a rendered page is reused.
	pageLifetime = time.Second
	// maxWaiting is how many scrapes may wait for a page to be rendered. Further scrapes get
	// a 503 response.
	maxWaiting = 256
)

// pageCache holds the rendered metrics page for pageLifetime, so that a flood of scrapes
// costs no more than one.
type pageCache struct {
	rendering chan struct{} // a lock, held while rendering
	waiting   atomic.Int64

	mu         sync.Mutex
	text       []byte
	renderedAt time.Time
}

func (p *pageCache) freshText(now time.Time) (text []byte, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	age := now.Sub(p.renderedAt)
	return p.text, p.text != nil && age >= 0 && age < pageLifetime
}

// ServeHTTP serves a scrape, always in the text format. It responds with 200 even if the
// relay is unhealthy, which agentmbx_up reports instead.
func (m *Metrics) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	text, ok := m.page.freshText(m.o.Now())
	if !ok {
		if m.page.waiting.Add(1) > maxWaiting {
			m.page.waiting.Add(-1)
			h.Set("Retry-After", "1")
			writeError(w, http.StatusServiceUnavailable, "BUSY", "too many concurrent scrapes; try again")
			return
		}
		text, ok = m.renderPage(r)
		m.page.waiting.Add(-1)
		if !ok { // the client has gone, so the status is only for the log
			writeError(w, http.StatusServiceUnavailable, "CLOSED", "the connection was closed")
			return
		}
	}
	h.Set("Content-Type", string(expfmt.NewFormat(expfmt.TypeTextPlain)))
	h.Set("Content-Length", strconv.Itoa(len(text)))
	w.WriteHeader(http.StatusOK)
	if r.Method != http.MethodHead {
		_, _ = w.Write(text) // fails only if the client has gone
	}
}

// renderPage renders the page, unless another request did so while this one waited. It
// returns false if the client disconnects first.
func (m *Metrics) renderPage(r *http.Request) (text []byte, ok bool) {
	select {
	case m.page.rendering <- struct{}{}:
		defer func() { <-m.page.rendering }()
	case <-r.Context().Done():
		return nil, false
	}
	if text, ok = m.page.freshText(m.o.Now()); ok {
		return text, true
	}
	// All clients share the page, so request the default: uncompressed text.
	var b pageWriter
	promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{
		ErrorHandling: promhttp.ContinueOnError, ErrorLog: slog.NewLogLogger(m.o.Log.Handler(), slog.LevelError),
	}).ServeHTTP(&b, &http.Request{URL: &url.URL{}})
	m.page.mu.Lock()
	defer m.page.mu.Unlock()
	m.page.text, m.page.renderedAt = b.Bytes(), m.o.Now()
	return m.page.text, true
}

// pageWriter is an http.ResponseWriter that keeps only the body.
type pageWriter struct{ bytes.Buffer }

func (*pageWriter) Header() http.Header { return http.Header{} }
func (*pageWriter) WriteHeader(int)     {}

// RequireToken wraps h to require a bearer token whose SHA-256 is token.
func RequireToken(h http.Handler, token [sha256.Size]byte) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		given := ""
		if lines := r.Header["Authorization"]; len(lines) == 1 {
			if scheme, rest, _ := strings.Cut(lines[0], " "); strings.EqualFold(scheme, "Bearer") {
				given = rest
			}
		}
		sum := sha256.Sum256([]byte(given))
		if subtle.ConstantTimeCompare(sum[:], token[:]) != 1 {
			w.Header().Set("WWW-Authenticate", "Bearer")
			Refuse("missing or wrong metrics token: send the token of MBX_METRICS_TOKEN_SHA256 as a bearer token").ServeHTTP(w, r)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// Refuse returns a handler that responds with 401 and the reason.
func Refuse(reason string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		writeError(w, http.StatusUnauthorized, "REFUSED", reason)
	})
}

// writeError writes an error response in the relay's JSON format.
func writeError(w http.ResponseWriter, status int, code, text string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write([]byte(`{"error":"` + text + `","code":"` + code + `"}`))
}
