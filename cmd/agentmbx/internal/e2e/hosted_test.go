package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// hosted is a relay that requires account tokens, and its issuer. Both keep their addresses
// across restarts.
type hosted struct {
	t                   *testing.T
	dir, accounts       string
	relayURL, base      string
	relay, issuer       *process
	relayPort, basePort string
	ttl                 string // of tokens
}

// sessionLife is the lifetime of a token, and therefore of a session. It is long enough for
// a slow machine to enrol, and short enough for several sessions in one test.
const sessionLife = 10 * time.Second

func newHosted(t *testing.T) *hosted { return newHostedWith(t, sessionLife.String()) }

// newHostedWith is newHosted with another token lifetime, and more settings for the relay.
func newHostedWith(t *testing.T, ttl string, env ...string) *hosted {
	h := &hosted{t: t, ttl: ttl, dir: t.TempDir(), accounts: t.TempDir(), relayPort: quietPort(t), basePort: quietPort(t)}
	h.relayURL, h.base = "http://127.0.0.1:"+h.relayPort, "http://127.0.0.1:"+h.basePort
	h.startIssuer()
	h.startRelay(env...)
	return h
}

var issuerReadyLine = regexp.MustCompile(`(?m)listening on (http://\S+)`)

func (h *hosted) startIssuer() {
	h.issuer, _ = spawn(h.t, program(h.t, "accounts", "dev", "--dir", h.accounts, "--relay", h.relayURL,
		"--listen", "127.0.0.1:"+h.basePort, "--ttl", h.ttl, "--auto-approve", "--strict"), issuerReadyLine)
}

func (h *hosted) startRelay(more ...string) {
	h.relay, _ = spawn(h.t, h.serve(more...), startupLines)
}

func (h *hosted) serve(more ...string) *exec.Cmd {
	cmd := program(h.t, "relay", "serve", "--store-dir", h.dir, "--port", h.relayPort)
	cmd.Env = append(cmd.Env, "MBX_RELAY_AUTHORITY=jwks", "MBX_RELAY_PUBLIC_URL="+h.relayURL, "MBX_RELAY_ISSUER="+h.base)
	cmd.Env = append(cmd.Env, more...)
	return cmd
}

// join signs a host in and configures the relay that its account names.
func (h *hosted) join(home *homeDir) {
	h.t.Helper()
	home.run("login", "--base-url", h.base)
	home.run("relay", "set")
}

func (h *hosted) account(args ...string) string {
	h.t.Helper()
	out, err := program(h.t, append(append([]string{"accounts"}, args...), "--dir", h.accounts)...).CombinedOutput()
	if err != nil {
		h.t.Fatalf("accounts %q: %v\n%s", args, err, out)
	}
	return testkit.WithoutSlowNotices(string(out))
}

func (h *hosted) admin(args ...string) string {
	h.t.Helper()
	code, out, errw := command(h.t, nil, append(append([]string{"relay", "admin"}, args...), "--store-dir", h.dir)...)
	if code != 0 {
		h.t.Fatalf("admin %q: got code %d\n%s", args, code, errw)
	}
	return out
}

// openPolls returns the number of open long polls, or -1 if the status is unavailable.
func (h *hosted) openPolls() int {
	h.t.Helper()
	_, out, _ := command(h.t, nil, "relay", "status", "--json", "--store-dir", h.dir)
	var s struct {
		Relay struct {
			LongPolls int `json:"long_polls"`
		}
	}
	if err := json.Unmarshal([]byte(out), &s); err != nil {
		return -1
	}
	return s.Relay.LongPolls
}

// sessionExpiry returns the end of a host's session according to the relay.
func (h *hosted) sessionExpiry(name string) (at time.Time) {
	h.t.Helper()
	var list struct {
		Items []struct {
			Name        string    `json:"name"`
			SessionEnds time.Time `json:"session_ends"`
		} `json:"items"`
	}
	if err := json.Unmarshal([]byte(h.admin("enrolments", "--json")), &list); err != nil {
		h.t.Fatal(err)
	}
	for _, e := range list.Items {
		if e.Name == name {
			at = e.SessionEnds
		}
	}
	return at
}

// TestHostedRelay covers sign-in, enrolment, mail across several sessions, an issuer outage
// and a revocation. The revocation must end the host's long poll and survive the restore of
// an older backup.
//
//test:realclock
func TestHostedRelay(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for real timers: see make test-full")
	}
	t.Parallel()
	h := newHosted(t)
	home, work := newHome(t, "home"), newHome(t, "work")
	pairHomes(t, home, work)
	for _, host := range []*homeDir{home, work} {
		h.join(host)
		host.start("--no-lan")
	}

	// Mail goes both ways over two sessions.
	first := time.Time{}
	testkit.WaitUntil(t, "home has a session", func() bool { first = h.sessionExpiry("home"); return !first.IsZero() })
	n := 0
	both := func() {
		n++
		for _, side := range [][2]*homeDir{{home, work}, {work, home}} {
			if _, err := side[0].send(side[1], fmt.Sprintf("%s %d", side[0].name, n)); err != nil {
				t.Fatal(err)
			}
		}
	}
	for until := first.Add(sessionLife / 2); time.Now().Before(until); {
		both()
	}
	testkit.WaitUntil(t, "home has enrolled again", func() bool { return h.sessionExpiry("home").After(first) })
	both()

	// The issuer is down for longer than a session. Mail is delayed but not lost.
	h.issuer.Kill()
	testkit.WaitUntil(t, "the session is over and nothing renews it", func() bool { return time.Now().After(h.sessionExpiry("home").Add(time.Second)) })
	both()
	if out, _ := home.command("doctor").Output(); !strings.Contains(string(out), "session") { // it exits 5 once mail is waiting
		t.Errorf("doctor without an issuer: got %q; want what became of the session", out)
	}
	h.startIssuer()

	both()
	converge(t, testkit.Timeout, home, work)

	backup := filepath.Join(t.TempDir(), "before.db")
	if code, _, errw := command(t, nil, "relay", "backup", backup, "--store-dir", h.dir); code != 0 {
		t.Fatalf("backup: %s", errw)
	}

	// The issuer revokes one host while its daemon waits in a long poll.
	testkit.WaitUntil(t, "both wait in long polls", func() bool { return h.openPolls() == 2 })
	began := time.Now()
	h.account("revoke", "work", "--reason", "it was stolen")
	testkit.WaitWithin(t, 20*time.Second, "its long poll ends, before its own timeout", func() bool {
		n := h.openPolls()
		return n == 0 || n == 1 // the other host may be between two sessions
	})
	t.Logf("its long poll ended within %s of the command's start", time.Since(began).Round(time.Millisecond))
	refused := func() {
		t.Helper()
		testkit.WaitUntil(t, "its doctor says that it is denied", func() bool {
			out, _ := work.command("doctor").CombinedOutput()
			return strings.Contains(string(out), "it was stolen")
		})
	}
	refused()
	testkit.WaitUntil(t, "only the other host polls", func() bool { return h.openPolls() == 1 })

	// Restoring a backup from before the revocation must not readmit the host.
	h.relay.Stop()
	if code, _, errw := command(t, nil, "relay", "restore", backup, "--store-dir", h.dir); code != 0 {
		t.Fatalf("restore: %s", errw)
	}
	h.startRelay()
	if out := h.admin("deny", "list"); !strings.Contains(out, "it was stolen") {
		t.Errorf("after the restore: got %q; want the denial", out)
	}
	refused()
	testkit.WaitUntil(t, "the other host is served", func() bool { return h.openPolls() == 1 })
	if resp, err := http.Get(h.relayURL + "/readyz"); err != nil || resp.StatusCode != 200 {
		t.Errorf("readyz: got %v, %v; want 200", resp, err)
	} else {
		resp.Body.Close()
	}
	home.daemon.Stop()
	work.daemon.Stop()
}
