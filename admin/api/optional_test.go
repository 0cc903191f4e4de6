package api

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
)

// The fake implements no optional interface, so a call that passes the read-only check
// is refused as unsupported.
func TestOptionalWritesRequireWriteAccess(t *testing.T) {
	t.Parallel()
	h := newHandler(admin.ReadOnly(&fake{}), slog.New(slog.DiscardHandler), usualTimes)
	for _, rt := range optionalRoutes {
		method, path := rt.pattern()
		body, want := "", "does not support"
		if method == http.MethodPost {
			body, want = "{}", "read-only"
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
		if got := w.Body.String(); !strings.Contains(got, want) || !strings.Contains(got, "REFUSED") {
			t.Errorf("%s %s: got %d %s; want a refusal with %q", method, path, w.Code, got, want)
		}
	}
}
