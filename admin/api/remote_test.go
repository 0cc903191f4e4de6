package api

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func TestRemoteURL(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ url, token, want string }{
		{"https://relay.example:7375", fullToken, ""},
		{"https://relay.example/desk/", fullToken, ""},
		{"http://127.0.0.1:7375", fullToken, ""},
		{"http://[::1]:7375", fullToken, ""},
		{"http://localhost:7375", fullToken, ""},
		{"http://relay.example:7375", fullToken, "token unencrypted"},
		{"http://127.0.0.1.example:7375", fullToken, "token unencrypted"},
		{"https://" + fullToken + "@relay.example", fullToken, "must not have a user name, query or fragment"},
		{"https://me:" + fullToken + "@relay.example", fullToken, "must not have a user name, query or fragment"},
		{"https://relay.example?token=" + fullToken, fullToken, "must not have a user name, query or fragment"},
		{"https://relay.example#" + fullToken, fullToken, "must not have a user name, query or fragment"},
		{"https://relay.example?", fullToken, "must not have a user name, query or fragment"},
		{"ftp://relay.example", fullToken, "invalid admin API URL"},
		{"relay.example:7375", fullToken, "invalid admin API URL"},
		{"https://", fullToken, "invalid admin API URL"},
		{"https://relay.example/%zz" + fullToken, fullToken, "invalid URL"},
		{"https://relay.example", "short", "invalid token"},
		{"https://relay.example", fullToken + "\n" + fullToken, "invalid token"},
		{"https://relay.example", strings.Repeat("x", 513), "invalid token"},
		{"https://relay.example", "", "invalid token"},
	} {
		c, err := Remote(tt.url, tt.token, nil)
		if (tt.want == "") != (err == nil) || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v; want %q", tt.url, err, tt.want)
		}
		if err != nil && strings.Contains(err.Error(), fullToken) {
			t.Errorf("%s: the error holds the token", tt.url)
		}
		if err == nil && c.Location() != strings.TrimRight(tt.url, "/") {
			t.Errorf("got place %s; want %s", c.Location(), tt.url)
		}
	}
}

// The client reports an error for a server that is not an admin API. It never follows a
// redirect or puts the token in an error.
func TestRemoteIsNotAnAdminAPI(t *testing.T) {
	t.Parallel()
	var shown int
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { shown++ }))
	defer other.Close()
	for _, tt := range []struct {
		name   string
		answer func(w http.ResponseWriter, r *http.Request)
		want   string
	}{
		{"sends elsewhere", func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, other.URL, http.StatusTemporaryRedirect)
		}, "responded with 307, a redirect to " + other.Listener.Addr().String() + ":"},
		{"is a web site", func(w http.ResponseWriter, r *http.Request) { _, _ = w.Write([]byte("<html>")) }, "not a relay's admin API"},
		{"fails", func(w http.ResponseWriter, r *http.Request) { w.WriteHeader(http.StatusBadGateway) }, "502 Bad Gateway"},
		{"hangs up", func(w http.ResponseWriter, r *http.Request) { panic(http.ErrAbortHandler) }, "closed the connection early"},
		{"hangs up in the middle", func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Length", "1000")
			_, _ = w.Write([]byte("{"))
		}, "closed the connection early"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := httptest.NewServer(http.HandlerFunc(tt.answer))
			defer s.Close()
			_, err := remote(t, s.URL, fullToken).RotateEpoch(t.Context(), admin.Action{Actor: "me"})
			if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), fullToken) {
				t.Errorf("got %v; want %q", err, tt.want)
			}
			if errors.Is(err, ErrNotRunning) {
				t.Errorf("got %v; want no ErrNotRunning, because a server responded", err)
			}
		})
	}
	if shown != 0 {
		t.Errorf("got %d calls elsewhere; want none", shown)
	}
}

// A server that closes the connection without a response is still running, so the error is
// not ErrNotRunning.
func TestRemoteHangsUpAtOnce(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.Close()
		}
	}()
	for _, scheme := range []string{"http", "https"} {
		for range 30 { // the close may come before, during or after the request
			c := remote(t, scheme+"://"+l.Addr().String(), fullToken)
			for _, call := range []func() error{
				func() error { _, err := c.Status(t.Context()); return err },
				func() error { _, err := c.RotateEpoch(t.Context(), admin.Action{Actor: "me"}); return err },
			} {
				if err := call(); err == nil || errors.Is(err, ErrNotRunning) || !strings.Contains(err.Error(), "closed the connection early") {
					t.Fatalf("%s: got %v; want that it hung up", scheme, err)
				}
			}
		}
	}
}

func TestRemoteIsGone(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	// Nothing listens on the port of an open connection, and no other test can take it.
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	address := c.LocalAddr().String()
	if _, err := remote(t, "http://"+address, fullToken).Status(t.Context()); !errors.Is(err, ErrNotRunning) || !strings.Contains(err.Error(), address) {
		t.Errorf("got %v; want ErrNotRunning and where", err)
	}
}

func TestWrongTokenOverTCP(t *testing.T) {
	t.Parallel()
	_, address := startListener(t, nil)
	_, err := remote(t, "http://"+address, "a-guess-that-is-wrong").Status(t.Context())
	if !errors.Is(err, errkind.ErrRefused) || errors.Is(err, ErrNotRunning) {
		t.Errorf("got %v; want a refusal", err)
	}
}

// closeSignal is a connection that reports when it is closed.
type closeSignal struct {
	net.Conn
	closed func()
}

func (c closeSignal) Close() error {
	defer c.closed()
	return c.Conn.Close()
}

// net/http returns an unexported error if it notices the close before it sends the request.
func TestConnectionClosedBeforeTheRequest(t *testing.T) {
	t.Parallel()
	closed, signal := context.WithCancel(t.Context())
	defer signal()
	c := At("nowhere")
	c.http.Transport = &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		return closeSignal{ours, signal}, theirs.Close()
	}}
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { <-closed.Done() }})
	if _, err := c.Status(ctx); !errors.Is(err, ErrNotRunning) || Unsent(err) {
		t.Errorf("got %v; want a closed connection", err)
	}
}

// The client recognises the mail port's responses, and does not mistake a gateway's for them.
func TestMailPortIsRecognised(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		status     int
		code, text string
		mailPort   bool
	}{
		{http.StatusUnauthorized, "", "bad relay hop", true},
		{http.StatusNotFound, "NOT_FOUND", "any text", true},
		{http.StatusUnauthorized, "", "Unauthorized", false},
		{http.StatusUnauthorized, "REFUSED", "any text", false},
		{http.StatusNotFound, "", "any text", false},
		{http.StatusConflict, "NOT_FOUND", "any text", false},
	} {
		resp := &http.Response{StatusCode: tt.status, Header: http.Header{"X-Request-Id": {"1"}}}
		err := At("nowhere").responseError(resp, fmt.Appendf(nil, `{"error":%q,"code":%q}`, tt.text, tt.code))
		if strings.Contains(err.Error(), "mail port") != tt.mailPort {
			t.Errorf("%d %q: got %v; want mail port %v", tt.status, tt.code, err, tt.mailPort)
		}
	}
}

func TestURLThatEndsInV1(t *testing.T) {
	t.Parallel()
	for rawURL, warns := range map[string]bool{
		"https://relay.example/v1": true, "https://relay.example/admin/V1/": true,
		"https://relay.example": false, "https://v1": false, "https://relay.example/v1/admin": false, "": false,
	} {
		if got := URLWarning(rawURL); (got != "") != warns {
			t.Errorf("%s: got %q; want a warning: %v", rawURL, got, warns)
		}
	}
	_, address := startListener(t, nil)
	_, err := remote(t, "http://"+address+"/v1", fullToken).Status(t.Context())
	if !strings.HasPrefix(fmt.Sprint(err), "the URL ends in /v1") || admin.Kind(err) != "" {
		t.Errorf("got %v; want an error without a kind that names /v1", err)
	}
}
