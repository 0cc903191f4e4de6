package netutil

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestCheckCloudflare(t *testing.T) {
	for _, tt := range []struct {
		name                    string
		status                  int
		server, mitigated, body string
		want                    error
	}{
		{"challenge", 403, "cloudflare", "challenge", "<html>", errChallenged},
		{"challenge of a rate limit", 429, "cloudflare", "challenge", "", errChallenged},
		{"challenge through another proxy", 403, "nginx", "challenge", "", errChallenged},
		{"challenge without its header", 403, "cloudflare", "", "<title>Just a moment...</title>", errChallenged},
		{"block as text", 403, "cloudflare", "", "error code: 1010", errBlocked},
		{"block as JSON", 403, "cloudflare", "", `{"error_code":1020,"cloudflare_error":true}`, errBlocked},
		{"block as HTML", 403, "cloudflare", "", `<div id="cf-error-details">` + strings.Repeat(" ", 2*maxBlockPage), errBlocked},
		{"the relay's refusal", 403, "cloudflare", "", `{"error":"cf-error-details","code":"REVOKED"}`, nil},
		{"the origin's page", 403, "cloudflare", "", "<html>403 Forbidden</html>", nil},
		{"the origin is down", 521, "cloudflare", "", `<div id="cf-error-details">`, nil},
		{"another server", 403, "nginx", "", "error code: 1010", nil},
	} {
		res := &http.Response{StatusCode: tt.status, Body: io.NopCloser(strings.NewReader(tt.body)),
			Header: http.Header{"Server": {tt.server}, "Cf-Mitigated": {tt.mitigated}}}
		if got := CheckCloudflare(res); got != tt.want || IsCloudflare(got) != (tt.want != nil) {
			t.Errorf("%s: got %v; want %v", tt.name, got, tt.want)
		}
		if body, err := io.ReadAll(res.Body); err != nil || string(body) != tt.body {
			t.Errorf("%s: got %d bytes of the body and %v; want all %d", tt.name, len(body), err, len(tt.body))
		}
	}
}
