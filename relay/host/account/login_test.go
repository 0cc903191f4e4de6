package account

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestLogin(t *testing.T) {
	t.Parallel()
	i, home := newIssuer(t), newHome(t)
	i.token = append([]func(http.ResponseWriter){oauthError(400, "authorization_pending"), oauthError(400, "slow_down"), dropConnection, oauthError(503, ""), oauthError(429, "temporarily_unavailable")}, i.token...)
	r, shown, waits, err := i.login(t.Context(), home, func(o *LoginOptions) {
		o.Noted = func(reason string) { t.Errorf("sign-out failed: %s", reason) }
	})
	if err != nil {
		t.Fatal(err)
	}
	want := Record{1, i.url, "host-1", testClient, i.url + "/token", i.url + "/jwks.json", Resources{"https://api.example", testRelay}}
	if stored, err := ReadRecord(home); r != want || stored != want || err != nil {
		t.Errorf("got %+v, stored %+v, %v; want %+v", r, stored, err, want)
	}
	if len(shown) != 1 || shown[0] != (Prompt{i.url + "/device", "", "ABCD-EFGH", t0.Add(10 * time.Minute)}) {
		t.Errorf("shown: got %+v", shown)
	}
	// The first two waits are the interval. slow_down adds five seconds, and each temporary
	// failure doubles the wait.
	if got, want := fmt.Sprint(waits), "[2s 2s 7s 14s 28s 56s]"; got != want {
		t.Errorf("waits: got %s; want %s", got, want)
	}
	if n := i.count("/revoke-session"); n != 1 {
		t.Errorf("sessions ended: got %d; want 1", n)
	}
	i.noSecrets(home)

	// A second sign-in rewrites the record but keeps the key.
	key := testkit.Must(os.ReadFile(filepath.Join(home, KeyFile)))
	if _, _, _, err := i.login(t.Context(), home, nil); err != nil {
		t.Fatal(err)
	}
	if again := testkit.Must(os.ReadFile(filepath.Join(home, KeyFile))); string(again) != string(key) {
		t.Error("the cloud key is another one after the second sign-in")
	}
	if err := Remove(home); err != nil {
		t.Fatal(err)
	}
	if err := Remove(home); !errors.Is(err, ErrNoRecord) {
		t.Errorf("got %v; want ErrNoRecord", err)
	}
	if _, err := ReadKey(home); err != nil {
		t.Errorf("the cloud key after it: %v", err)
	}
}

// If the issuer rejects a form, the request is repeated as JSON, and later requests use
// JSON directly.
func TestLoginAsJSON(t *testing.T) {
	t.Parallel()
	for name, refuse := range map[string]func(http.ResponseWriter){
		"415":         oauthError(415, "unsupported"),
		"400 alone":   func(w http.ResponseWriter) { w.WriteHeader(400) },
		"400 invalid": oauthError(400, "invalid_request"),
		"400 and no code": func(w http.ResponseWriter) {
			writeJSON(w, 400, map[string]any{"error": map[string]string{"message": "no"}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			i := newIssuer(t)
			for _, path := range []string{"/device/code", "/device/token"} {
				i.overrides[path] = func(w http.ResponseWriter, r *http.Request) {
					if strings.HasPrefix(r.Header.Get("Content-Type"), "application/x-www-form-urlencoded") {
						refuse(w)
						return
					}
					i.mu.Lock()
					keep := i.overrides[path]
					delete(i.overrides, path)
					i.calls = i.calls[:len(i.calls)-1]
					i.mu.Unlock()
					i.ServeHTTP(w, r)
					i.mu.Lock()
					i.overrides[path] = keep
					i.mu.Unlock()
				}
			}
			if _, _, _, err := i.login(t.Context(), newHome(t), nil); err != nil {
				t.Fatal(err)
			}
			if code, token := i.count("/device/code"), i.count("/device/token"); code != 2 || token != 1 {
				t.Errorf("calls: got %d and %d; want 2 and 1", code, token)
			}
		})
	}
}

// A failed sign-in returns a one-line error without secrets, stores nothing, and revokes
// any session.
func TestLoginFails(t *testing.T) {
	t.Parallel()
	const secret = "the-issuer-repeats-" + testBearer
	for _, tt := range []struct {
		name, path string
		answer     func(http.ResponseWriter, *http.Request)
		token      func(http.ResponseWriter)
		want       string
		is         error
		session    bool
	}{
		{name: "denied", token: oauthError(400, "access_denied"), is: errDenied},
		{name: "expired", token: oauthError(400, "expired_token"), is: errExpired},
		{name: "never approved", token: oauthError(400, "authorization_pending"), is: errExpired},
		{name: "unreachable for good", token: dropConnection, is: errExpired},
		{name: "another error", token: oauthError(400, "invalid_grant"), want: "returned 400 invalid_grant"},
		{name: "not a bearer", token: func(w http.ResponseWriter) {
			writeJSON(w, 200, map[string]string{"access_token": testBearer, "token_type": "DPoP"})
		}, want: "must return Bearer", session: true},
		{name: "an empty bearer", token: func(w http.ResponseWriter) { writeJSON(w, 200, map[string]string{}) }, want: "is empty or contains"},
		{name: "a bearer of two lines", token: func(w http.ResponseWriter) { writeJSON(w, 200, map[string]string{"access_token": "a\r\nb: c"}) }, want: "is empty or contains"},
		{name: "a page that is none", path: "/device/code", answer: func(w http.ResponseWriter, _ *http.Request) {
			writeJSON(w, 200, map[string]any{"device_code": "d", "user_code": "u", "verification_uri": "javascript:alert(1)"})
		}, want: "verification_uri is not"},
		{name: "a web page", path: "/device/code", answer: func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") }, want: "check the issuer's URL"},
		{name: "no base path", path: "/device/code", answer: http.NotFound, want: "such as /api/auth"},
		{name: "no enrolment endpoints", path: "/v1/host/enrolments/challenge", answer: http.NotFound, want: "add the /v1/host/enrolments endpoints", session: true},
		{name: "an error of Better Auth", path: "/device/code", answer: func(w http.ResponseWriter, _ *http.Request) {
			writeJSON(w, 429, map[string]string{"message": "Slow down"})
		}, want: "429: Slow down"},
		{name: "no end", path: "/device/code", answer: func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"device_code":%q}`, strings.Repeat("x", maxResponseBytes))
		}, want: "over 65536 bytes"},
		{name: "redirected", path: "/device/code", answer: func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "https://elsewhere.example/", http.StatusTemporaryRedirect)
		}, want: "redirects are not followed"},
		{name: "hostile text", path: "/device/code", answer: func(w http.ResponseWriter, _ *http.Request) {
			writeJSON(w, 403, map[string]string{"error": "no", "error_description": "go\x1b[2J away\nnow"})
		}, want: "go?[2J away?now"},
		{name: "an echo of the bearer", path: "/v1/host/enrolments/challenge", answer: func(w http.ResponseWriter, _ *http.Request) {
			writeJSON(w, 403, map[string]string{"error": "no", "error_description": secret})
		}, want: "withheld", session: true},
		{name: "enrolment refused", path: "/v1/host/enrolments", answer: func(w http.ResponseWriter, _ *http.Request) { oauthError(403, "denied")(w) }, want: "403 denied", session: true},
		{name: "a token endpoint elsewhere in the clear", path: "/v1/host/enrolments", answer: func(w http.ResponseWriter, _ *http.Request) {
			writeJSON(w, 200, map[string]any{"host_id": "h", "client_id": "c", "token_endpoint": "http://elsewhere.example/token"})
		}, want: "token_endpoint is not an https URL", session: true},
		{name: "a relay that is none", path: "/v1/host/enrolments", answer: func(w http.ResponseWriter, _ *http.Request) {
			writeJSON(w, 200, map[string]any{"host_id": "h", "client_id": "c", "token_endpoint": "https://a.example/t", "resources": map[string]string{"relay": "$(reboot)"}})
		}, want: "resources.relay is not a relay's URL", session: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			i, home := newIssuer(t), newHome(t)
			if tt.answer != nil {
				i.overrides[tt.path] = tt.answer
			}
			if tt.token != nil {
				i.token = []func(http.ResponseWriter){tt.token}
			}
			_, _, _, err := i.login(t.Context(), home, nil)
			if err == nil || !strings.Contains(err.Error(), tt.want) || tt.is != nil && !errors.Is(err, tt.is) {
				t.Fatalf("got %v; want %q, %v", err, tt.want, tt.is)
			}
			if strings.Contains(err.Error(), testBearer) || strings.ContainsAny(err.Error(), "\x1b\n") {
				t.Errorf("got %q; want no secret and no control characters", err)
			}
			if _, err := ReadRecord(home); !errors.Is(err, ErrNoRecord) {
				t.Errorf("stored: got %v; want nothing", err)
			}
			if n := i.count("/revoke-session"); n > 0 != tt.session {
				t.Errorf("sessions ended: got %d; want it: %v", n, tt.session)
			}
			i.noSecrets(home)
		})
	}
}

// A cancelled sign-in still revokes its session. A failure to revoke does not fail the sign-in.
func TestLoginEndsItsSession(t *testing.T) {
	t.Parallel()
	i, home := newIssuer(t), newHome(t)
	ctx, cancel := context.WithCancel(t.Context())
	i.overrides["/v1/host/enrolments/challenge"] = func(w http.ResponseWriter, _ *http.Request) { cancel(); dropConnection(w) }
	if _, _, _, err := i.login(ctx, home, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v; want context.Canceled", err)
	}
	if n := i.count("/revoke-session"); n != 1 {
		t.Errorf("sessions ended: got %d; want 1", n)
	}

	delete(i.overrides, "/v1/host/enrolments/challenge")
	i.overrides["/revoke-session"] = func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(500) }
	noted := ""
	if _, _, _, err := i.login(t.Context(), home, func(o *LoginOptions) { o.Noted = func(s string) { noted = s } }); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(noted, "returned 500") {
		t.Errorf("noted: got %q", noted)
	}
}

func TestParseBase(t *testing.T) {
	t.Parallel()
	for in, want := range map[string]string{
		"https://accounts.example":    "https://accounts.example",
		"https://accounts.example/a/": "https://accounts.example/a",
		"http://127.0.0.1:8080/":      "http://127.0.0.1:8080",
		"http://[::1]:1":              "http://[::1]:1",
		"http://localhost":            "http://localhost",
		"http://accounts.example":     "",
		"http://127.0.0.1.example":    "",
		"https://me:pw@a.example":     "",
		"https://a.example?x":         "",
		"https://a.example#x":         "",
		"https://":                    "",
		"ftp://a.example":             "",
		"a.example":                   "",
		"https://a.example/\x1b":      "",
		"":                            "",
	} {
		got, err := ParseBase(in)
		if got != want || (err == nil) != (want != "") || err != nil && strings.Contains(err.Error(), "pw") {
			t.Errorf("%q: got %q, %v; want %q", in, got, err, want)
		}
	}
}

// A missing, damaged or world-readable key is an error, and is never replaced by a new one.
func TestCloudKey(t *testing.T) {
	t.Parallel()
	i, home := newIssuer(t), newHome(t)
	if _, _, _, err := i.login(t.Context(), home, nil); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(home, KeyFile)
	if err := os.Chmod(path, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := loadOrCreateCloudKey(home); !errors.Is(err, homefile.ErrUnsafe) {
		t.Errorf("readable: got %v; want ErrUnsafe", err)
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if _, err := loadOrCreateCloudKey(home); !errors.Is(err, ErrNoKey) {
		t.Errorf("missing: got %v; want ErrNoKey", err)
	}
	if err := os.WriteFile(path, []byte("secret nonsense"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := loadOrCreateCloudKey(home); !errors.Is(err, errBadKey) || strings.Contains(err.Error(), "nonsense") {
		t.Errorf("damaged: got %v; want ErrBadKey", err)
	}
}
