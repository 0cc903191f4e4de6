package e2e

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const botChallenge = "Cloudflare sent a bot challenge"

// cloudflare imitates Cloudflare in front of a relay.
type cloudflare struct {
	url        string
	challenged atomic.Value // challenge requests whose "METHOD path" contains this
}

const (
	everyRequest = "/"
	noRequest    = "none"
)

func newCloudflare(t *testing.T, origin string) *cloudflare {
	c := new(cloudflare)
	c.challenged.Store(noRequest)
	proxy := httputil.NewSingleHostReverseProxy(testkit.Must(url.Parse(origin)))
	proxy.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError) // daemons cancel long polls
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Server", "cloudflare")
		if !strings.Contains(r.Method+" "+r.URL.Path, c.challenged.Load().(string)) {
			proxy.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Cf-Mitigated", "challenge")
		http.Error(w, "<html>Enable JavaScript and cookies to continue</html>", http.StatusForbidden)
	}))
	t.Cleanup(front.Close)
	c.url = front.URL
	return c
}

func TestMailWaitsOutABotChallenge(t *testing.T) {
	t.Parallel()
	for name, requests := range map[string]string{"every request": everyRequest, "only posts": "POST"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			edge := newCloudflare(t, serve(t, t.TempDir()).url)
			home, work := newHome(t, "home"), newHome(t, "work")
			wantNamed := func(h *homeDir, args ...string) {
				t.Helper()
				wantOutput(t, []string{"MBX_HOME=" + h.dir}, botChallenge, args...)
			}
			home.run("relay", "set", edge.url)
			link := home.run("pair", "--relay")
			edge.challenged.Store(requests)
			wantNamed(work, "join", link)
			wantNamed(work, "login", "--base-url", edge.url)

			edge.challenged.Store(noRequest)
			home.start("--no-lan")
			work.run("join", link)
			work.start("--no-lan")
			testkit.Must(work.send(home, "before"))
			converge(t, testkit.Timeout, home, work)

			edge.challenged.Store(requests)
			testkit.Must(work.send(home, "during"))
			testkit.WaitUntil(t, "the daemon logs the challenge", func() bool { return strings.Contains(work.daemon.Output.String(), botChallenge) })
			testkit.WaitUntil(t, "the status names it", func() bool { return strings.Contains(work.run("status"), botChallenge) })
			wantNamed(work, "doctor")
			wantNamed(work, "send", "other@home", "--subject", "command", "--body", "b")
			agent := connectMCP(work, "owner")
			sent := agent.call("mbx_send", `{"to":["owner@home"],"subject":"tool","body":"b"}`)
			agent.close()
			work.sent = append(work.sent, sent.ID)
			testkit.Contains(t, "the tool's warnings", strings.Join(sent.Warnings, "\n"), botChallenge)

			edge.challenged.Store(noRequest)
			converge(t, testkit.Timeout, home, work)
		})
	}
}

func TestOperatorCommandsNameABotChallenge(t *testing.T) {
	t.Parallel()
	edge := newCloudflare(t, serve(t, t.TempDir()).url)
	before := filepath.Join(t.TempDir(), "before.json")
	writeFile(t, before, runProgram(t, nil, "railway", "snapshot", edge.url).out)
	edge.challenged.Store(everyRequest)
	wantOutput(t, nil, botChallenge, "railway", "snapshot", edge.url)
	wantOutput(t, nil, botChallenge, "railway", "compare", before, edge.url, "--wait", "0")
	token, _ := newToken(t)
	wantOutput(t, nil, botChallenge, "relay", "status", "--url", edge.url, "--token-file", token)

	dir := t.TempDir()
	serve(t, dir, "MBX_RELAY_AUTHORITY=jwks", "MBX_RELAY_ISSUER="+edge.url, "MBX_RELAY_DENY_URL="+edge.url+"/deny", "MBX_RELAY_PUBLIC_URL="+edge.url)
	testkit.WaitUntil(t, "the status names the issuer's challenge", func() bool {
		_, out, _ := runOnStore(t, dir, "relay", "status")
		return strings.Contains(out, botChallenge)
	})
	wantOutput(t, nil, botChallenge, "relay", "admin", "jobs", "run", "deny", "--store-dir", dir)
}
