package e2e

import (
	"bytes"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// relayForIssuer prepares a hosted relay. The caller sets its issuer and starts it.
func relayForIssuer(t *testing.T) *hosted {
	h := &hosted{t: t, dir: t.TempDir(), relayPort: quietPort(t)}
	h.relayURL = "http://127.0.0.1:" + h.relayPort
	return h
}

// startWithTokens starts a host's daemon with a variable that names its token source.
func startWithTokens(h *hosted, host *homeDir, source string) {
	h.t.Helper()
	host.run("relay", "set", h.relayURL)
	cmd := host.command("daemon", "--no-lan")
	cmd.Env = append(cmd.Env, source)
	host.daemon, _ = spawn(h.t, cmd, daemonReady)
}

func awaitSession(h *hosted, host *homeDir) {
	h.t.Helper()
	testkit.WaitUntil(h.t, host.name+" has a session", func() bool { return !h.sessionExpiry(host.name).IsZero() })
}

// tokenFile gives a host a cloud key and a token bound to it, and returns the variable
// that names the token.
func tokenFile(host *homeDir, key jwkstest.Key, claims jwkstest.JSON) string {
	host.t.Helper()
	cloud := jwkstest.NewHost().Cloud
	claims["cnf"] = jwkstest.JSON{"jkt": cloud.Public().Thumbprint(), "kc-jkt-type": "DPoP"}
	file := filepath.Join(host.dir, "token")
	for name, data := range map[string][]byte{
		filepath.Join(host.dir, account.KeyFile): wire.FormatKeyFile(cloud),
		file:                                     []byte(key.Sign(jwkstest.JSON{"typ": "JWT"}, claims)),
	} {
		if err := os.WriteFile(name, data, 0o600); err != nil {
			host.t.Fatal(err)
		}
	}
	return "MBX_ACCOUNT_TOKEN_FILE=" + file
}

// TestIssuerTokenShapes enrols a host with tokens shaped like the defaults of Auth0
// and Keycloak, plus the account and org claims that an operator adds.
func TestIssuerTokenShapes(t *testing.T) {
	type obj = jwkstest.JSON
	for _, c := range []struct {
		name, alg, issuerPath, keysPath, extraAudience string
		claims                                         obj
	}{
		{"Auth0", "RS256", "/", "/.well-known/jwks.json", "https://tenant.auth0.example/userinfo", obj{
			"sub": "auth0|123456", "scope": "openid profile",
		}},
		{"Keycloak", "PS256", "/realms/main", "/realms/main/protocol/openid-connect/certs", "account", obj{
			"sub": "67cdf213-349b-4539-bdb2-43351bf3f56e", "jti": "onrtro:1ae163f0-5495-4466-b224-de35a1f5794b", "typ": "DPoP",
			// These roles bring the token close to the 6 KiB limit.
			"realm_access": obj{"roles": strings.Fields(strings.Repeat("offline_access ", 225))},
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			key := jwkstest.NewKey(c.alg, "sig-1")
			enc := jwkstest.NewKey("RS256", "enc-1").JWK()
			enc["use"], enc["alg"] = "enc", "RSA-OAEP"
			mux := http.NewServeMux()
			issuer := httptest.NewServer(mux)
			t.Cleanup(issuer.Close)
			h := relayForIssuer(t)
			h.base = issuer.URL + c.issuerPath
			mux.Handle(c.keysPath, jwkstest.Text("application/json", jwkstest.Marshal(obj{"keys": []obj{enc, key.JWK()}})))
			mux.Handle(strings.TrimSuffix(c.issuerPath, "/")+"/.well-known/openid-configuration",
				jwkstest.Text("application/json", jwkstest.Marshal(obj{"issuer": h.base, "jwks_uri": issuer.URL + c.keysPath})))

			now := time.Now()
			claims := obj{
				"iss": h.base, "aud": []string{h.relayURL, c.extraAudience}, "azp": "hosts-app",
				"iat": now.Unix(), "exp": now.Add(15 * time.Minute).Unix(), "account": "alice", "org": "example",
			}
			maps.Copy(claims, c.claims)
			host := newHome(t, "home")
			source := tokenFile(host, key, claims)

			h.startRelay()
			startWithTokens(h, host, source)
			h.relay.WaitForText("add it to MBX_RELAY_EXTRA_AUDIENCES", 1)
			host.daemon.Stop()
			h.relay.Kill()

			// The issuer is down, so the restarted relay must use the RSA key that it saved.
			issuer.Close()
			h.startRelay("MBX_RELAY_EXTRA_AUDIENCES=" + c.extraAudience)
			startWithTokens(h, host, source)
			awaitSession(h, host)

			denial := key.DenyToken(h.base, h.relayURL, "list-1", now, obj{"client_id": "hosts-app", "reason": "it was stolen"})
			res, err := http.Post(h.relayURL+"/v2/relay/deny", "application/json", bytes.NewReader(jwkstest.Marshal(obj{"token": denial})))
			if err != nil {
				t.Fatal(err)
			}
			res.Body.Close()
			if res.StatusCode != http.StatusOK {
				t.Fatalf("push a denial: got status %d; want 200", res.StatusCode)
			}
			testkit.WaitUntil(t, "the denial of its azp reaches the host", func() bool {
				out, _ := host.command("doctor").CombinedOutput()
				return bytes.Contains(out, []byte("it was stolen"))
			})
		})
	}
}
