package e2e

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestJoinWaitsOutARateLimit(t *testing.T) {
	t.Parallel()
	relay := httputil.NewSingleHostReverseProxy(testkit.Must(url.Parse(serve(t, t.TempDir()).url)))
	var refusals atomic.Int64
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/relay/enrol" && refusals.Add(-1) >= 0 {
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		relay.ServeHTTP(w, r)
	}))
	defer front.Close()
	home, work := newHome(t, "home"), newHome(t, "work")
	home.run("relay", "set", front.URL)
	link := home.run("pair", "--relay")

	refusals.Store(2)
	runToEnd(t, work.command("join", link, "--timeout", "0")).want(t, 3, "429")
	joined := runToEnd(t, work.command("join", link))
	joined.want(t, 0, "pairing with home")
	testkit.Contains(t, "standard error", joined.errw, "limiting requests")
}
