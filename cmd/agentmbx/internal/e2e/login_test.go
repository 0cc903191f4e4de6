package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// smallIssuer starts a fake issuer that approves each sign-in at the second poll and names
// relay as the account's relay. It does not check requests, which the tests of
// relay/host/account do.
func smallIssuer(t *testing.T, relay string) (url string, revoked *atomic.Int64) {
	revoked = new(atomic.Int64)
	looks := 0
	mux := http.NewServeMux()
	reply := func(path string, status func() int, doc func() string) {
		mux.HandleFunc("POST "+path, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status())
			fmt.Fprint(w, doc())
		})
	}
	ok := func() int { return 200 }
	reply("/device/code", ok, func() string {
		return `{"device_code":"d","user_code":"AB\u001b[2JCD","verification_uri":"` + url + `/device","expires_in":600,"interval":1}`
	})
	reply("/device/token", func() int { looks++; return 400 - 200*((looks+1)%2) }, func() string {
		if looks%2 == 1 {
			return `{"error":"authorization_pending"}`
		}
		return `{"access_token":"secret-bearer","token_type":"Bearer"}`
	})
	reply("/v1/host/enrolments/challenge", ok, func() string { return `{"nonce":"n","expires_in":60}` })
	reply("/v1/host/enrolments", ok, func() string {
		return `{"host_id":"h-1","client_id":"c-1","token_endpoint":"` + url + `/token","jwks_uri":"` + url + `/jwks","resources":{"api":"https://api.example","relay":"` + relay + `"}}`
	})
	reply("/revoke-session", func() int { revoked.Add(1); return 200 }, func() string { return `{}` })
	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	url = s.URL
	return url, revoked
}

func TestLogin(t *testing.T) {
	t.Parallel()
	const relay = "http://127.0.0.1:1" // nothing listens here
	url, revoked := smallIssuer(t, relay)
	home := filepath.Join(t.TempDir(), "home")
	run := func(want int, args ...string) (stdout, stderr string) {
		t.Helper()
		var out, errw bytes.Buffer
		if code := runMain(append(args, "--home", home), strings.NewReader(""), &out, &errw); code != want {
			t.Fatalf("%v: got code %d, %s%s; want %d", args, code, &out, &errw, want)
		}
		if all := out.String() + errw.String(); strings.Contains(all, "secret-bearer") || strings.Contains(all, "\x1b") {
			t.Errorf("%v: got %q; want no secret and no control characters", args, all)
		}
		return out.String(), errw.String()
	}
	run(0, "init", "--name", "alpha")
	out, errw := run(0, "login", "--base-url", url+"/")
	want := "open       " + url + "/device\ncode       AB?[2JCD\nsigned in  " + url + "\nclient     c-1\nrelay      " + relay + "\nnext       agentmbx relay set " + relay + " --home " + home + "\n"
	if out != want || !regexp.MustCompile(`^waiting until \d\d:\d\d:\d\d for the code`).MatchString(errw) {
		t.Errorf("got %s%s; want %s and how long it waits", out, errw, want)
	}
	if n := revoked.Load(); n != 1 {
		t.Errorf("sessions ended: got %d; want 1", n)
	}

	out, _ = run(0, "relay", "set", "--json")
	if !strings.Contains(out, `"url": "`+relay+`"`) {
		t.Errorf("relay set without a URL: got %s; want %s", out, relay)
	}
	out, _ = run(0, "login", "--base-url", url, "--json")
	docs := json.NewDecoder(strings.NewReader(out))
	var prompt, done map[string]any
	if err := docs.Decode(&prompt); err != nil || prompt["verification_uri"] != url+"/device" || prompt["user_code"] == nil {
		t.Errorf("first: got %v, %v in %s", prompt, err, out)
	}
	if err := docs.Decode(&done); err != nil || done["client_id"] != "c-1" || done["relay"] != relay || done["relay_url"] != relay {
		t.Errorf("then: got %v, %v in %s", done, err, out)
	}
	out, _ = run(0, "doctor")
	if !regexp.MustCompile(`(?m)^ok +account +signed in at \S+ as client c-1$`).MatchString(out) {
		t.Errorf("doctor: got %s", out)
	}
	out, _ = run(0, "logout")
	if out != "removed  account.json\nkept     cloud.key\n" {
		t.Errorf("logout: got %s", out)
	}
	run(cmdutil.CodeNotFound, "logout")
}

// A misspelt token variable would leave the daemon without a token, so even commands that
// need no token reject it.
func TestTokenVariables(t *testing.T) {
	t.Setenv("MBX_ACCOUNT_TOKEN_COMMAND", "secret-command")
	var out, errw bytes.Buffer
	code := runMain([]string{"inbox", "--home", t.TempDir()}, strings.NewReader(""), &out, &errw)
	if want := `"MBX_ACCOUNT_TOKEN_COMMAND" is not a known setting: did you mean MBX_ACCOUNT_TOKEN_CMD?`; code != cmdutil.CodeUsage || !strings.Contains(errw.String(), want) || strings.Contains(errw.String(), "secret") {
		t.Errorf("got code %d, %s; want 2 and %s", code, &errw, want)
	}
}

// The strict development issuer requires what Better Auth does: a DPoP proof, and the
// session token at sign-out.
func TestLoginAtAStrictIssuer(t *testing.T) {
	t.Parallel()
	h, home := newHosted(t), newHome(t, "home")
	if out, err := home.command("login", "--base-url", h.base).CombinedOutput(); err != nil || strings.Contains(string(out), "WARN") {
		t.Fatalf("login: got %v, %s; want no error or warning", err, out)
	}
	home.run("relay", "set")
	home.start("--no-lan")
	testkit.WaitUntil(t, "home has a session", func() bool { return !h.sessionExpiry("home").IsZero() })
}
