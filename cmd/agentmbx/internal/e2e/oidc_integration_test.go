//go:build integration

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// startOIDCProvider runs npm oidc-provider, with new keys, as the issuer of h.
func startOIDCProvider(h *hosted, path, alg string) {
	h.t.Helper()
	cmd := exec.Command("node", suiteScript(h.t, "provider.js"), h.basePort, path, h.relayURL, alg)
	if _, err := cmd.StdinPipe(); err != nil { // the provider exits when this process does
		h.t.Fatal(err)
	}
	h.issuer, _ = spawn(h.t, cmd, issuerReadyLine)
}

func suiteScript(t *testing.T, name string) string {
	t.Helper()
	dir := os.Getenv("MBX_TEST_SERVICE_DIR")
	if dir == "" {
		t.Fatal("MBX_TEST_SERVICE_DIR is not set: run .ci/integration")
	}
	return filepath.Join(dir, name)
}

// oidcTokenCommand returns the variable that makes a host get its tokens from the
// provider. Without a key file the tokens are not bound to a key.
func oidcTokenCommand(h *hosted, client, keyFile string) string {
	return fmt.Sprintf("MBX_ACCOUNT_TOKEN_CMD=node '%s' %s/token %s %s '%s'",
		suiteScript(h.t, "token.js"), strings.TrimSuffix(h.base, "/"), client, h.relayURL, keyFile)
}

func TestOIDCProvider(t *testing.T) {
	for _, c := range []struct{ alg, path string }{{"RS256", "/"}, {"PS256", "/realms/example"}} {
		t.Run(c.alg, func(t *testing.T) {
			t.Parallel()
			h := relayForIssuer(t)
			h.basePort = quietPort(t)
			h.base = "http://127.0.0.1:" + h.basePort + c.path
			startOIDCProvider(h, c.path, c.alg)
			h.startRelay()

			home, work := newHome(t, "home"), newHome(t, "work")
			pairHomes(t, home, work)
			for _, host := range []*homeDir{home, work} {
				startWithTokens(h, host, oidcTokenCommand(h, host.name, filepath.Join(host.dir, account.KeyFile)))
				awaitSession(h, host)
			}
			if _, err := home.send(work, "hello"); err != nil {
				t.Fatal(err)
			}
			converge(t, testkit.Timeout, home, work)

			unbound := newHome(t, "unbound")
			startWithTokens(h, unbound, oidcTokenCommand(h, "home", ""))
			h.relay.WaitForText("no cnf.jkt claim", 1)
			if !h.sessionExpiry(unbound.name).IsZero() {
				t.Error("a token without key binding started a session")
			}
		})
	}
}
