//go:build integration

package e2e

import (
	"crypto/rand"
	"database/sql"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// betterAuth is the example server in .ci/services/better-auth, and a browser in which
// one user is signed in.
type betterAuth struct {
	*hosted
	origin  string
	userID  string
	browser *http.Client
	db      *sql.DB
}

func startBetterAuth(t *testing.T, env ...string) *betterAuth {
	t.Helper()
	dir := os.Getenv("MBX_TEST_SERVICE_DIR")
	if dir == "" {
		t.Fatal("MBX_TEST_SERVICE_DIR is not set: run .ci/integration better-auth")
	}
	h := &hosted{t: t, dir: t.TempDir(), relayPort: quietPort(t), basePort: quietPort(t)}
	a := &betterAuth{hosted: h, origin: "http://127.0.0.1:" + h.basePort}
	h.relayURL, h.base = "http://127.0.0.1:"+h.relayPort, a.origin+"/api/auth"
	database := filepath.Join(t.TempDir(), "auth.db")

	// The server exits when its stdin closes, so it cannot outlive a killed test.
	cmd := exec.Command("node", "-e", `process.stdin.on("end", process.exit).resume(); import("./server.mjs")`)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "NODE_ENV=production", "BETTER_AUTH_TELEMETRY=0", "BETTER_AUTH_URL="+a.origin,
		"BETTER_AUTH_SECRET="+rand.Text()+rand.Text(), "RELAY_URL="+h.relayURL, "PORT="+h.basePort, "DATABASE="+database, "POLL_INTERVAL=1s")
	cmd.Env = append(cmd.Env, env...)
	_, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	// In WAL mode the test's reads do not block the server's writes.
	if a.db, err = sql.Open("sqlite", "file:"+database+"?_pragma=busy_timeout(10000)&_pragma=journal_mode(wal)"); err == nil {
		err = a.db.Ping()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.db.Close() })
	h.issuer, _ = spawn(t, cmd, regexp.MustCompile(`listening on port`))
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("Better Auth:\n%s", h.issuer.Output)
		}
	})

	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	a.browser = &http.Client{Jar: jar, Timeout: time.Minute}
	var signUp struct{ User struct{ ID string } }
	a.browse("POST", "/sign-up/email", fmt.Sprintf(`{"name":"Alice","email":"alice@example.com","password":%q}`, rand.Text()), &signUp)
	a.userID = signUp.User.ID
	return a
}

// request sends a request as the user's browser does.
func (a *betterAuth) request(method, path, body string) (status int, doc []byte) {
	a.t.Helper()
	req, err := http.NewRequest(method, a.base+path, strings.NewReader(body))
	if err != nil {
		a.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Origin", a.origin)
	res, err := a.browser.Do(req)
	if err != nil {
		a.t.Fatal(err)
	}
	defer res.Body.Close()
	if doc, err = io.ReadAll(res.Body); err != nil {
		a.t.Fatal(err)
	}
	return res.StatusCode, doc
}

// browse makes a request that must succeed, and decodes the response into result.
func (a *betterAuth) browse(method, path, body string, result any) {
	a.t.Helper()
	if status, doc := a.request(method, path, body); status != http.StatusOK || json.Unmarshal(doc, result) != nil {
		a.t.Fatalf("%s %s: got %d %s; want 200 and JSON", method, path, status, doc)
	}
}

// login runs agentmbx login while the user chooses "approve" or "deny". It checks that
// only the browser's session is left, and returns the exit code and the output.
func (a *betterAuth) login(home *homeDir, choice string) (int, string) {
	a.t.Helper()
	p, code := spawn(a.t, home.command("login", "--base-url", a.base), regexp.MustCompile(`(?m)^code +(\S+)\n`))
	a.browse("GET", "/device?user_code="+code[1], "", &struct{}{})
	a.browse("POST", "/device/"+choice, fmt.Sprintf(`{"userCode":%q}`, code[1]), &struct{}{})
	exit := p.Wait()
	var sessions []struct{ ID string }
	a.browse("GET", "/list-sessions", "", &sessions)
	if len(sessions) != 1 || strings.Contains(p.Output.String(), "WARN") {
		a.t.Errorf("after login: got %d sessions; want only the browser's, and no warning\n%s", len(sessions), p.Output)
	}
	return exit, p.Output.String()
}

// join signs a home in, and returns its client ID.
func (a *betterAuth) join(home *homeDir) string {
	a.t.Helper()
	exit, out := a.login(home, "approve")
	client := regexp.MustCompile(`(?m)^client +(\S+)$`).FindStringSubmatch(out)
	if exit != 0 || client == nil {
		a.t.Fatalf("login: got exit code %d; want 0 and a client ID\n%s", exit, out)
	}
	return client[1]
}

func TestBetterAuthLoginToFirstMessage(t *testing.T) {
	t.Parallel()
	for _, alg := range []string{"EdDSA", "RS256"} {
		t.Run(alg, func(t *testing.T) {
			t.Parallel()
			a := startBetterAuth(t, "SIGNING_ALGORITHM="+alg, fmt.Sprintf("TOKEN_SECONDS=%.0f", sessionLife.Seconds()))
			a.startRelay() // finds the key set by discovery
			home, work := newHome(t, "home"), newHome(t, "work")
			pairHomes(t, home, work)
			for _, host := range []*homeDir{home, work} {
				a.join(host)
				host.run("relay", "set")
				host.start("--no-lan")
			}
			deliver := func(from, to *homeDir, subject string) {
				t.Helper()
				if _, err := from.send(to, subject); err != nil {
					t.Fatal(err)
				}
				testkit.WaitUntil(t, subject+" has arrived", func() bool {
					return slices.Contains(to.column[string]("SELECT subject FROM messages"), subject)
				})
			}
			deliver(home, work, "the first message")
			if out := a.admin("accounts", "--json"); !strings.Contains(out, a.userID) {
				t.Errorf("accounts: got %s; want the user %s", out, a.userID)
			}

			first := a.sessionExpiry("home")
			testkit.WaitUntil(t, "home has renewed its token", func() bool { return a.sessionExpiry("home").After(first) })
			deliver(work, home, "a message after the renewal")
		})
	}
}

func TestBetterAuthRefusals(t *testing.T) {
	t.Parallel()
	a := startBetterAuth(t)
	a.startRelay("MBX_RELAY_JWKS_URL=" + a.base + "/jwks")
	home := newHome(t, "home")

	if _, err := home.try("login", "--base-url", a.origin); err == nil || !strings.Contains(err.Error(), "such as /api/auth") {
		t.Errorf("login without the base path: got %v; want advice to add it", err)
	}
	if exit, out := a.login(home, "deny"); exit != 1 || !strings.Contains(out, "the sign-in was denied") {
		t.Errorf("denied login: got exit code %d, %s; want 1 and the reason", exit, out)
	}
	if _, err := os.Stat(filepath.Join(home.dir, "account.json")); !os.IsNotExist(err) {
		t.Errorf("account.json after a denied login: got %v; want no file", err)
	}
	client := a.join(home)
	if again := a.join(home); again != client {
		t.Errorf("second login: got client %s; want %s", again, client)
	}
	edit := fmt.Sprintf(`{"client_id":%q,"update":{"client_name":"renamed"}}`, client)
	if status, doc := a.request("POST", "/oauth2/update-client", edit); status != http.StatusUnauthorized {
		t.Errorf("the user edits the client: got %d %s; want 401", status, doc)
	}

	if _, err := a.db.Exec("UPDATE oauthClient SET disabled = 1 WHERE clientId = ?", client); err != nil {
		t.Fatal(err)
	}
	home.run("relay", "set")
	home.start("--no-lan")
	testkit.WaitUntil(t, "doctor shows the issuer's reason", func() bool {
		out, _ := home.command("doctor").CombinedOutput()
		return strings.Contains(string(out), "invalid_client: client is disabled")
	})
	if a.join(home) == client {
		t.Error("login after the revocation returned the disabled client; want a new one")
	}
}

func TestBetterAuthBindsAClientToOneKey(t *testing.T) {
	t.Parallel()
	a := startBetterAuth(t)
	home := newHome(t, "home")
	client, endpoint := a.join(home), a.base+"/oauth2/token"
	if a.join(shareSignIn(t, home, "copy")) == client {
		t.Error("login with a copied cloud key returned the original's client; want a new one")
	}
	cloud, encode := testkit.Must(account.ReadKey(home.dir)), base64.RawURLEncoding.EncodeToString
	sign := func(key wire.PrivateKey, header, claims string) string {
		now := time.Now().Unix()
		text := encode(fmt.Appendf(nil, `{"alg":"EdDSA",%s}`, header)) + "." +
			encode(fmt.Appendf(nil, `{"jti":%q,"iat":%d,"exp":%d,%s}`, rand.Text(), now, now+60, claims))
		return text + "." + encode(testkit.Must(wire.DecodeBase64(key.Sign([]byte(text)))))
	}
	for want, key := range map[int]wire.PrivateKey{http.StatusOK: cloud, http.StatusBadRequest: testkit.Must(wire.GenerateKey())} {
		assertion := sign(cloud, fmt.Sprintf(`"kid":%q`, cloud.Public().Thumbprint()), fmt.Sprintf(`"iss":%q,"sub":%q,"aud":%q`, client, client, endpoint))
		form := url.Values{
			"grant_type": {"client_credentials"}, "client_id": {client}, "resource": {a.relayURL}, "client_assertion": {assertion},
			"client_assertion_type": {"urn:ietf:params:oauth:client-assertion-type:jwt-bearer"},
		}
		req, public := testkit.Must(http.NewRequest("POST", endpoint, strings.NewReader(form.Encode()))), key.Public()
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		req.Header.Set("DPoP", sign(key, fmt.Sprintf(`"typ":"dpop+jwt","jwk":{"kty":"OKP","crv":"Ed25519","x":%q}`, encode(public[:])),
			fmt.Sprintf(`"htm":"POST","htu":%q`, endpoint)))
		res := testkit.Must(http.DefaultClient.Do(req))
		res.Body.Close()
		testkit.Equal(t, "status of the token request", res.StatusCode, want)
	}
}
