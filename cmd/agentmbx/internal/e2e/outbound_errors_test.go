package e2e

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// errorProxy returns the URL of a proxy that responds to every request with an error page.
func errorProxy(t *testing.T, status int) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "<html>proxy error</html>", status)
	}))
	t.Cleanup(s.Close)
	return s.URL
}

func wantOutput(t *testing.T, env []string, want string, args ...string) {
	t.Helper()
	if _, out, errw := command(t, env, args...); !strings.Contains(out+errw, want) {
		t.Errorf("%s: got %q; want %q", strings.Join(args, " "), out+errw, want)
	}
}

func TestHostCommandsNameABrokenProxy(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ scheme, proxy string }{
		"http, wrong password":  {"http", errorProxy(t, http.StatusUnauthorized)}, // as Tinyproxy responds
		"http, no route":        {"http", errorProxy(t, http.StatusBadGateway)},
		"https, wrong password": {"https", errorProxy(t, http.StatusUnauthorized)},
		"https, no proxy":       {"https", "http://127.0.0.1:1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			env := []string{"HTTP_PROXY=" + tt.proxy, "HTTPS_PROXY=" + tt.proxy, "NO_PROXY=none.invalid", "MBX_HOME=" + newHome(t, "laptop").dir}
			wantOutput(t, env, "warning: ", "relay", "set", tt.scheme+"://relay.mbx.invalid")
			wantOutput(t, env, "the proxy", "daemon", "--once", "--no-lan")
			wantOutput(t, env, "fix: check the address and password in HTTPS_PROXY", "doctor")
		})
	}
}

func TestLoginExplainsAnUnreachableProxy(t *testing.T) {
	t.Parallel()
	env := []string{"HTTPS_PROXY=http://127.0.0.1:1", "NO_PROXY=none.invalid", "MBX_HOME=" + newHome(t, "laptop").dir}
	wantOutput(t, env, "cannot connect to the proxy: check that it is running", "login", "--base-url", "https://login.mbx.invalid")
}

func TestPlainHTTPErrorsNameTheProxy(t *testing.T) {
	t.Parallel()
	const want = "may come from the proxy in HTTP_PROXY"
	env := []string{"HTTP_PROXY=" + errorProxy(t, http.StatusUnauthorized), "NO_PROXY=none.invalid", "MBX_RELAY_DIR=" + t.TempDir(),
		`MBX_ALERTS={"channels":{"ops":{"type":"ntfy","url":"http://ntfy.mbx.invalid/ops","insecure":true}}}`,
		"MBX_EVIDENCE=on", "MBX_EVIDENCE_SINK=clickhouse", "MBX_EVIDENCE_CLICKHOUSE_DSN=http://clickhouse.mbx.invalid/db"}
	cmd := program(t, "relay", "serve", "--port", "0")
	cmd.Env = append(cmd.Env, env...)
	spawn(t, cmd, startupLines)
	wantOutput(t, env, "relay-", "relay", "backup") // produces an evidence event
	wantOutput(t, env, want, "relay", "admin", "deliveries", "test", "ops")
	testkit.WaitUntil(t, "a ClickHouse error that names the proxy", func() bool {
		_, out, _ := command(t, env, "relay", "status")
		return strings.Contains(out, "ClickHouse returned HTTP 401") && strings.Contains(out, want)
	})
}
