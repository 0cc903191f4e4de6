package account

import (
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const longTimeout = time.Minute

// source returns a Source that uses the issuer's clock.
func (i *issuer) source(o SourceOptions) *Source {
	o.Now = i.clock.Now
	s := NewSource(o)
	i.t.Cleanup(s.Close)
	return s
}

func TestTokenByLogin(t *testing.T) {
	t.Parallel()
	i, home := newIssuer(t), newHome(t)
	s := i.source(SourceOptions{Home: home})
	if got := s.For(testRelay); got != ByNone {
		t.Errorf("before the sign-in: got %v; want none", got)
	}
	if _, _, _, err := i.login(t.Context(), home, nil); err != nil {
		t.Fatal(err)
	}
	if got, other := s.For(testRelay), s.For("https://other.example"); got != ByLogin || other != ByNone {
		t.Errorf("got %v, and %v for another relay; want the sign-in and none", got, other)
	}
	start := i.clock.Now()
	ask := func() Token {
		t.Helper()
		token, cloud, err := s.Token(t.Context(), testRelay, longTimeout)
		if err != nil || cloud.Public() != i.cloud {
			t.Fatalf("got %v; want a token for the cloud key", err)
		}
		return token
	}
	first := ask()
	if !first.Expires.Equal(start.Add(10*time.Minute)) || !first.RenewAt().Equal(start.Add(8*time.Minute)) {
		t.Errorf("got %v, renewed at %v", first.Expires, first.RenewAt())
	}
	if !ask().equals(first) {
		t.Error("asked again at once: want the same token")
	}
	i.clock.Advance(8*time.Minute + time.Second)
	if ask().equals(first) {
		t.Error("nearly over: want another token")
	}
	i.noSecrets(home)
	for _, text := range []string{fmt.Sprint(first), fmt.Sprintf("%+v %#v %q", first, first, first)} {
		if strings.Contains(text, ".") {
			t.Errorf("a token prints as %s", text)
		}
	}
}

// Neither a fetch that the machine slept through nor the failure of an earlier sign-in delays the next token.
func TestTokenIsFetchedAtOnce(t *testing.T) {
	t.Parallel()
	i, home := newIssuer(t), newHome(t)
	record, _, _, err := i.login(t.Context(), home, nil)
	testkit.NoError(t, err)
	s := i.source(SourceOptions{Home: home, Transport: &sleepOnce{advance: func() { i.clock.Advance(time.Hour) }}})
	isValid := func() bool {
		token, _, err := s.Token(t.Context(), testRelay, longTimeout)
		return err == nil && token.Expires.After(i.clock.Now())
	}
	testkit.Equal(t, "valid after the sleep", isValid(), false)
	testkit.Equal(t, "the next is valid", isValid(), true)

	testkit.NoError(t, os.WriteFile(filepath.Join(home, File), []byte("{}"), 0o600))
	testkit.Equal(t, "valid with a bad sign-in", isValid(), false)
	testkit.NoError(t, record.writeFile(home))
	testkit.Equal(t, "valid with a new sign-in", isValid(), true)
}

// sleepOnce advances the clock while its first response is on the way.
type sleepOnce struct {
	once    sync.Once
	advance func()
}

func (s *sleepOnce) RoundTrip(r *http.Request) (*http.Response, error) {
	defer s.once.Do(s.advance)
	return http.DefaultTransport.RoundTrip(r)
}

// A source that has no new token is read at most every 30 seconds.
func TestTokenByFile(t *testing.T) {
	t.Parallel()
	i, home := newIssuer(t), newHome(t)
	path := filepath.Join(t.TempDir(), "token")
	put := func(text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s := i.source(SourceOptions{Home: home, File: path})
	ask := func() (Token, error) {
		token, _, err := s.Token(t.Context(), testRelay, longTimeout)
		return token, err
	}
	if _, err := ask(); !errors.Is(err, os.ErrNotExist) || !strings.HasPrefix(err.Error(), "MBX_ACCOUNT_TOKEN_FILE: ") {
		t.Errorf("no file: got %v", err)
	}
	first := jwt(t0, t0.Add(time.Minute), "first")
	put(first + "\n")
	if _, err := ask(); err == nil {
		t.Error("asked again within 30 seconds")
	}
	i.clock.Advance(MinFetchInterval)
	token, err := ask()
	if err != nil || token.text != first {
		t.Fatalf("got %v; want the first token", err)
	}
	i.clock.Advance(25 * time.Second) // the token is about to expire
	second := jwt(t0, t0.Add(5*time.Minute), "second")
	if token, err = ask(); err != nil || token.text != first {
		t.Fatalf("got %v; want the first token still", err)
	}
	put(second)
	if token, _ = ask(); token.text != first {
		t.Error("a source without news was asked again at once")
	}
	i.clock.Advance(MinFetchInterval)
	if token, _ = ask(); token.text != second {
		t.Error("want the second token")
	}
	for text, want := range map[string]string{
		"":                                  "is empty or contains",
		"two words":                         "is empty or contains",
		strings.Repeat("x", maxToken+1):     "over the relay's limit",
		strings.Repeat("secret", maxOutput): "more than 16384 bytes",
	} {
		put(text)
		i.clock.Advance(MinFetchInterval)
		if _, err := ask(); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v; want %q", err, want)
		}
	}
	// A token that is not a JWT is passed on for the relay to check.
	put("opaque")
	i.clock.Advance(MinFetchInterval)
	if token, err = ask(); err != nil || !token.Expires.IsZero() || !token.RenewAt().IsZero() {
		t.Errorf("got %v, %v", token.Expires, err)
	}
}

func TestTokenByCommand(t *testing.T) {
	t.Parallel()
	good := jwt(t0, t0.Add(time.Minute), "1")
	for command, want := range map[string]string{
		"printf '" + good + "\\n'":                     "",
		"echo " + good + "; echo hush-hush >&2":        "",
		"echo hush-hush >&2; exit 3":                   "failed with exit code 3",
		"echo hush-hush; exit 1":                       "failed with exit code 1",
		"kill -9 $$":                                   "was killed",
		"yes hush-hush":                                "more than 16384 bytes",
		"true":                                         "is empty or contains",
		"no-such-command-here":                         "exit code 127",
		"echo " + good + " | cat; test -t 0 && echo x": "failed with exit code 1",
	} {
		i, home := newIssuer(t), newHome(t)
		s := i.source(SourceOptions{Home: home, Command: command, File: "/not/looked/at"})
		token, _, err := s.Token(t.Context(), testRelay, longTimeout)
		switch {
		case want == "":
			if err != nil || token.text != good {
				t.Errorf("%s: got %v; want its token", command, err)
			}
		case err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") ||
			!strings.HasPrefix(err.Error(), "MBX_ACCOUNT_TOKEN_CMD: "):
			t.Errorf("%s: got %v; want %q", command, err, want)
		}
	}
}

// A command that hangs blocks Token only until its timeout. Close kills the command and all
// of its children.
func TestTokenByCommandThatHangs(t *testing.T) {
	t.Parallel()
	i, home := newIssuer(t), newHome(t)
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	s := NewSource(SourceOptions{Home: home, Command: "exec 3>" + pipe + "; echo up >&3; sleep 1000 | cat", Now: i.clock.Now})
	for range 3 {
		if _, _, err := s.Token(t.Context(), testRelay, time.Millisecond); !errors.Is(err, ErrWaiting) {
			t.Errorf("got %v; want ErrWaiting", err)
		}
	}
	up, err := os.Open(pipe)
	if err != nil {
		t.Fatal(err)
	}
	defer up.Close()
	if _, err := up.Read(make([]byte, 3)); err != nil {
		t.Fatal(err)
	}
	s.Close()
	if _, err := io.ReadAll(up); err != nil { // EOF arrives only when every child has exited
		t.Error(err)
	}
	if _, _, err := s.Token(t.Context(), testRelay, longTimeout); err == nil || errors.Is(err, ErrWaiting) {
		t.Errorf("got %v; want it broken off", err)
	}
}

func TestTokenInTheClear(t *testing.T) {
	t.Parallel()
	i, home := newIssuer(t), newHome(t)
	s := i.source(SourceOptions{Home: home, Command: "echo " + jwt(t0, t0.Add(time.Minute), "1")})
	if _, _, err := s.Token(t.Context(), "http://relay.example", longTimeout); err == nil || !strings.Contains(err.Error(), "plain HTTP") {
		t.Errorf("got %v; want it refused", err)
	}
}

// A proof contains the token, the certificate, and the cloud key's signature over this
// challenge and relay.
func TestProof(t *testing.T) {
	t.Parallel()
	host, cloud := testkit.Must(wire.GenerateKey()), testkit.Must(wire.GenerateKey())
	token := testkit.Must(readToken(jwt(t0, t0.Add(time.Minute), "1")))
	var p struct {
		Token       string `json:"token"`
		Certificate struct {
			Payload jsontext.Value `json:"payload"`
			Sig     string         `json:"sig"`
		} `json:"certificate"`
		CloudSig string `json:"cloud_sig"`
	}
	if err := wire.Decode(token.Proof(host, cloud, "challenge", testRelay, t0), &p); err != nil {
		t.Fatal(err)
	}
	c, err := wire.VerifyCloudCertificate(p.Certificate.Payload, p.Certificate.Sig, host.Public())
	if err != nil || c.CloudPub != cloud.Public() || c.Aud != testRelay || !c.IAT.Equal(t0) {
		t.Errorf("certificate: got %+v, %v", c, err)
	}
	if p.Token != token.text || !wire.VerifyCloudProof(cloud.Public(), p.CloudSig, "challenge", host.Public(), testRelay) {
		t.Error("the token or the cloud key's signature is another")
	}
}
