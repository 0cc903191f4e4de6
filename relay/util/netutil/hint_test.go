package netutil

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestHint(t *testing.T) {
	for _, tt := range []struct {
		url, proxy string
		status     int
		want       bool
	}{
		{"http://a.invalid", "p:1", 401, true},
		{"http://a.invalid", "p:1", 403, true},
		{"http://a.invalid", "p:1", 407, true},
		{"http://a.invalid", "p:1", 502, true},
		{"http://a.invalid", "p:1", 200, false},
		{"http://a.invalid", "p:1", 404, false},
		{"http://a.invalid", "", 502, false},
		{"http://a.invalid", "socks5://p:1", 502, false},
		{"https://a.invalid", "p:1", 502, false},
		{"http://127.0.0.1", "p:1", 502, false},
		{"http://direct.invalid", "p:1", 502, false},
	} {
		setenv(t, "HTTP_PROXY="+tt.proxy, "HTTPS_PROXY="+tt.proxy, "NO_PROXY=direct.invalid")
		res := &http.Response{StatusCode: tt.status, Request: httptest.NewRequest(http.MethodGet, tt.url, nil)}
		if got := ProxyHint(res); (got != "") != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}
