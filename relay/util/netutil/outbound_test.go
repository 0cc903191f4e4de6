package netutil

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/agentmbx/agentmbx/relay/util/netutil/proxytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// setenv replaces the proxy variables with these NAME=VALUE pairs.
func setenv(t *testing.T, env ...string) {
	for _, name := range []string{"HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY"} {
		t.Setenv(name, "")
		t.Setenv(strings.ToLower(name), "")
	}
	for _, pair := range env {
		name, value, _ := strings.Cut(pair, "=")
		t.Setenv(name, value)
	}
}

func TestChoiceOfProxy(t *testing.T) {
	const direct, refused = "<nil>", "an error"
	for _, tt := range []struct {
		target string
		env    []string
		want   string
	}{
		{"https://a.invalid", nil, direct},
		{"https://a.invalid", []string{"HTTPS_PROXY=http://p:1"}, "http://p:1"},
		{"https://a.invalid", []string{"https_proxy=p:1\r\n"}, "http://p:1"},
		{"https://a.invalid", []string{"HTTPS_PROXY=upper:1", "https_proxy=lower:1"}, "http://upper:1"},
		{"https://a.invalid", []string{"HTTPS_PROXY= "}, direct},
		{"https://a.invalid", []string{"HTTP_PROXY=p:1", "ALL_PROXY=p:1"}, direct},
		{"http://a.invalid", []string{"HTTP_PROXY=u:secret@p:1"}, "http://u:secret@p:1"},
		{"http://a.invalid", []string{"HTTPS_PROXY=p:1"}, direct},
		{"https://a.invalid", []string{"HTTPS_PROXY=socks://p:1/"}, "socks5://p:1/"},
		{"https://a.invalid", []string{"HTTPS_PROXY=tcp://p:1"}, "http://p:1"},
		{"https://a.invalid", []string{"HTTPS_PROXY=p:1", "no_proxy=other, .invalid"}, direct},
		{"https://a.invalid", []string{"HTTPS_PROXY=p:1", "NO_PROXY=a.invalid:8443"}, "http://p:1"},
		{"https://10.1.2.3", []string{"HTTPS_PROXY=p:1", "NO_PROXY=10.0.0.0/8"}, direct},
		{"http://LOCALHOST:1", []string{"HTTP_PROXY=p:1"}, direct},
		{"http://[::1]:1", []string{"HTTP_PROXY=p:1"}, direct},
		{"https://a.invalid", []string{"HTTPS_PROXY=http://u:secret%@p:1"}, refused},
		{"https://a.invalid", []string{"HTTPS_PROXY=http://u:12#secret@p:1"}, refused},
		{"https://a.invalid", []string{"HTTPS_PROXY=socks4://u:secret@p:1"}, refused},
		{"https://a.invalid", []string{"HTTPS_PROXY=http://"}, refused},
		{"https://a.invalid", []string{"HTTPS_PROXY=http://", "NO_PROXY=*"}, direct},
	} {
		setenv(t, tt.env...)
		u, err := Transport(new(http.Transport)).Proxy(httptest.NewRequest("GET", tt.target, nil))
		got := fmt.Sprint(u)
		if why := fmt.Sprint(ProxyFailure(err)); strings.HasPrefix(why, "HTTPS_PROXY is not") && !strings.Contains(why, "secret") {
			got = refused
		}
		if got != tt.want {
			t.Errorf("%s with %q: got %s, %v; want %s", tt.target, tt.env, got, err, tt.want)
		}
	}
}

// listen accepts connections, writes greeting to each, and reads until the client closes it.
func listen(t *testing.T, greeting string) (port string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			io.WriteString(conn, greeting)
			io.Copy(io.Discard, conn)
			conn.Close()
		}
	}()
	_, port, _ = net.SplitHostPort(l.Addr().String())
	return port
}

func wantGreeting(t *testing.T, address, want string) {
	t.Helper()
	conn, err := Dial(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if got := conn.RemoteAddr().String(); got != address {
		t.Errorf("remote address: got %s; want %s", got, address)
	}
	got := make([]byte, len(want))
	_, err = io.ReadFull(conn, got)
	if string(got) != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestDialThroughProxy(t *testing.T) {
	p, port := proxytest.Start(t), listen(t, "220 hello")
	for _, scheme := range []string{"http", "socks5", "socks5h"} {
		host := scheme + ".invalid"
		setenv(t, "ALL_PROXY="+p.URL(scheme, proxytest.Password))
		addresses, err := LookupHost(t.Context(), host)
		if err != nil {
			t.Fatal(err)
		}
		wantGreeting(t, addresses[0]+":"+port, "220 hello")
		wantGreeting(t, "127.0.0.1:"+port, "220 hello")
		if !p.Saw(host) || p.Saw("127.0.0.1") {
			t.Errorf("%s: want %s, and no other host, to go through the proxy", scheme, host)
		}
	}
}

// resolveTo makes every name resolve to ip, without using the network.
func resolveTo(t *testing.T, ip [4]byte) {
	system := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = system })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			var m dnsmessage.Message
			query := make([]byte, 512) // after a length of two bytes
			if n, _ := server.Read(query); n < 2 || m.Unpack(query[2:n]) != nil {
				return
			}
			m.Response, m.Authoritative = true, true
			if q := m.Questions[0]; q.Type == dnsmessage.TypeA {
				m.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: ip}}}
			}
			response, _ := m.Pack()
			server.Write(append([]byte{0, byte(len(response))}, response...))
		}()
		return client, nil
	}}
}

// The PostgreSQL driver dials what LookupHost returns, and later the connection's RemoteAddr.
func TestNoProxyMatchesHostAfterLookup(t *testing.T) {
	resolveTo(t, [4]byte{192, 0, 2, 1})
	setenv(t, "ALL_PROXY=p.invalid:1", "NO_PROXY=db.invalid")
	addresses, err := LookupHost(t.Context(), "db.invalid")
	if err != nil {
		t.Fatal(err)
	}
	if via, err := tunnelProxy(addresses[0] + ":5432"); via != nil || err != nil {
		t.Errorf("%s: got proxy %v, %v; want a direct connection", addresses[0], via, err)
	}
	resolveTo(t, [4]byte{127, 0, 0, 1})
	wantGreeting(t, "db.invalid:"+listen(t, "hello"), "hello")
}

func TestDialKeepsGreetingSentWithProxyResponse(t *testing.T) {
	setenv(t, "ALL_PROXY=127.0.0.1:"+listen(t, "HTTP/1.1 200 OK\r\n\r\n220 hello"))
	wantGreeting(t, "mail.invalid:25", "220 hello")
}

func TestFailuresNameTheProxy(t *testing.T) {
	p := proxytest.Start(t)
	closed := testkit.RefusingAddr(t)
	target := "a.invalid:" + closed[strings.LastIndex(closed, ":")+1:]
	for value, want := range map[string]string{
		p.URL("http", "wrong-secret"):                   "the proxy returned 407 Proxy Authentication Required: check the user name",
		p.URL("http", proxytest.Password):               "the proxy returned 502 Bad Gateway: check that it allows",
		p.URL("socks5", "wrong-secret"):                 string(errNoTunnel),
		"http://" + closed:                              string(errUnreachable),
		"https://127.0.0.1:" + listen(t, "not TLS\r\n"): string(errUnreachable),
	} {
		setenv(t, "HTTPS_PROXY="+value, "ALL_PROXY="+value)
		_, dialErr := Dial(t.Context(), "tcp", target)
		_, httpErr := (&http.Client{Transport: Transport(new(http.Transport))}).Get("https://" + target)
		for _, err := range []error{dialErr, httpErr} {
			if got := fmt.Sprint(ProxyFailure(err)); !strings.HasPrefix(got, want) || strings.Contains(err.Error(), "secret") {
				t.Errorf("%s: got %q from %v; want %q and no password", value, got, err, want)
			}
		}
	}
	setenv(t)
	_, err := Dial(t.Context(), "tcp", closed)
	if got := ProxyFailure(err); err == nil || got != nil {
		t.Errorf("a direct connection: got %q from %v; want an error that is not the proxy's", got, err)
	}
}

func TestDialStopsWaitingForSilentProxy(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
	}))
	defer silent.Close()
	setenv(t, "ALL_PROXY="+silent.URL)
	if _, err := Dial(ctx, "tcp", "a.invalid:25"); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v; want %v", err, context.Canceled)
	}
}

func FuzzParse(f *testing.F) {
	f.Add("http://u:p@proxy:3128")
	f.Add("u:1/2@proxy")
	f.Fuzz(func(t *testing.T, value string) {
		u, ok := parse(value)
		if !ok {
			return
		}
		if u.Hostname() == "" || strings.Contains(value, "@") && u.User == nil {
			t.Errorf("%q: got %#v; want a host, and credentials apart from it", value, u)
		}
	})
}
