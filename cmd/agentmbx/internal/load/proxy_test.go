package load_test

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestProxyThatResendsRequests(t *testing.T) {
	relay := httputil.NewSingleHostReverseProxy(testkit.Must(url.Parse(newRig(t).url)))
	relay.Transport = upstream
	relay.ErrorHandler = func(http.ResponseWriter, *http.Request, error) {} // the load cancels its polls
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if route := r.Method + " " + r.URL.Path; route == push || route == ack {
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			relay.ServeHTTP(httptest.NewRecorder(), r)
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
		relay.ServeHTTP(w, r)
	}))
	defer proxy.Close()
	for allowed, want := range map[bool][]string{false: {load.FaultFalseDuplicate, load.FaultAck}, true: nil} {
		c := small(proxy.URL, 6)
		c.ProxyRetries = allowed
		report := testkit.Must(load.Run(t.Context(), c))
		var faults []string
		for _, f := range report.Faults {
			faults = append(faults, f.Name)
		}
		if !slices.Equal(faults, want) || report.Totals.Duplicates != 6 || report.Totals.Pulled != 6 {
			t.Errorf("ProxyRetries %v: got faults %q and %+v; want %q and 6 items", allowed, faults, report.Totals, want)
		}
	}
}
