package e2e

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
	"github.com/agentmbx/agentmbx/relay/util/netutil/certtest"
	"github.com/agentmbx/agentmbx/relay/util/netutil/proxytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// outside imitates every remote service. Its names end in .mbx.invalid, so only a test
// proxy can reach it.
type outside struct {
	cert certtest.Files
	port string // the HTTPS server's port
	seen sync.Map
}

func newOutside(t *testing.T) *outside {
	testkit.RequireLinux(t, "Go ignores SSL_CERT_FILE on macOS")
	o := &outside{cert: certtest.New(t)}
	keys := jwkstest.Set(jwkstest.NewKey("EdDSA", "one"))
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		o.seen.Store(r.TLS.ServerName, true)
		if r.URL.Path != "/.well-known/jwks.json" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		w.Write(keys)
	}))
	cert, err := tls.LoadX509KeyPair(o.cert.Cert, o.cert.Key)
	if err != nil {
		t.Fatal(err)
	}
	server.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
	server.StartTLS()
	t.Cleanup(server.Close)
	_, o.port, _ = net.SplitHostPort(server.Listener.Addr().String())
	return o
}

func (o *outside) url(name string) string { return "https://" + name + ".mbx.invalid:" + o.port }

// tcp starts a listener that records each connection under name and closes it. It returns
// the port.
func (o *outside) tcp(t *testing.T, name string) (port string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			o.seen.Store(name+".mbx.invalid", true)
			conn.Close()
		}
	}()
	_, port, _ = net.SplitHostPort(l.Addr().String())
	return port
}

func (o *outside) reached(name string) bool {
	_, ok := o.seen.Load(name + ".mbx.invalid")
	return ok
}

// callOutside makes every kind of outbound call through the proxy at proxyURL. For each it
// calls check with the destination's name and a function that returns the program's output.
func callOutside(t *testing.T, o *outside, proxyURL string, check func(t *testing.T, name string, output func() string)) {
	proxyEnv := []string{"HTTPS_PROXY=" + proxyURL, "ALL_PROXY=" + proxyURL, "NO_PROXY=none.invalid", "SSL_CERT_FILE=" + o.cert.Cert}
	token, _ := newToken(t)
	home := newHome(t, "laptop").dir
	channel := func(settings string) []string { return []string{`MBX_ALERTS={"channels":{"ops":{` + settings + `}}}`} }
	testChannel := []string{"relay", "admin", "deliveries", "test", "ops"}
	for _, tt := range []struct {
		name  string
		serve bool // run a relay with env
		env   []string
		args  []string
	}{
		{name: "relay", args: []string{"relay", "set", o.url("relay"), "--home", home}},
		{name: "login", args: []string{"login", "--base-url", o.url("login"), "--home", newHome(t, "work").dir}},
		{name: "admin", args: []string{"relay", "admin", "queues", "--url", o.url("admin"), "--token-file", token}},
		{name: "bench", args: []string{"bench", "--url", o.url("bench"), "--yes-i-run-this-relay"}},
		{name: "snapshot", args: []string{"railway", "snapshot", o.url("snapshot")}},
		{name: "bucket", args: []string{"relay", "verify", "s3://bucket/relay"}, env: []string{"AWS_ENDPOINT_URL=" + o.url("bucket"),
			"AWS_S3_URL_STYLE=path", "AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=key"}},
		{name: "postgres", args: []string{"evidence", "migrate"},
			env: []string{"IBEX_ADMIN_POSTGRES_DSN=postgres://owner@postgres.mbx.invalid:" + o.tcp(t, "postgres") + "/app"}},
		{name: "issuer", serve: true, env: []string{"MBX_RELAY_AUTHORITY=jwks", "MBX_RELAY_PUBLIC_URL=https://relay.invalid", "MBX_RELAY_ISSUER=" + o.url("issuer")}},
		{name: "clickhouse", serve: true, args: []string{"relay", "backup"}, // produces an evidence event
			env: []string{"MBX_EVIDENCE=on", "MBX_EVIDENCE_SINK=clickhouse", "MBX_EVIDENCE_CLICKHOUSE_DSN=" + o.url("clickhouse") + "/db"}},
		{name: "webhook", serve: true, args: testChannel, env: channel(`"type":"slack","url":"` + o.url("webhook") + `/hook"`)},
		{name: "smtp", serve: true, args: testChannel,
			env: channel(`"type":"smtp","host":"smtp.mbx.invalid","port":` + o.tcp(t, "smtp") + `,"from":"a@example.org","to":["b@example.org"]`)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			env := slices.Concat(proxyEnv, tt.env, []string{"MBX_RELAY_DIR=" + t.TempDir()})
			var started []*process
			start := func(ready *regexp.Regexp, args ...string) {
				cmd := program(t, args...)
				cmd.Env = append(cmd.Env, env...)
				p, _ := spawn(t, cmd, ready)
				started = append(started, p)
			}
			if tt.serve {
				start(startupLines, "relay", "serve", "--port", "0")
			}
			if tt.args != nil {
				start(regexp.MustCompile(""), tt.args...) // some retry, so do not wait for the exit
			}
			output := func() (all string) {
				for _, p := range started {
					all += p.Output.String()
				}
				return all
			}
			defer func() { t.Log(output()) }()
			check(t, tt.name, output)
		})
	}
}

// wantCallsPassProxy checks that every call reaches its destination through the proxy.
func wantCallsPassProxy(t *testing.T, proxyURL string) {
	o := newOutside(t)
	callOutside(t, o, proxyURL, func(t *testing.T, name string, _ func() string) {
		testkit.WaitUntil(t, "a call through the proxy", func() bool { return o.reached(name) })
	})
}

// wantRefusalsNameProxy checks that every call reports a wrong proxy password without showing it.
func wantRefusalsNameProxy(t *testing.T, proxyURL, password string) {
	o := newOutside(t)
	callOutside(t, o, proxyURL, func(t *testing.T, name string, output func() string) {
		testkit.WaitUntil(t, "an error that names the proxy", func() bool { return strings.Contains(output(), "password in the proxy variable") })
		if strings.Contains(output(), password) || o.reached(name) {
			t.Error("the password was shown, or the call bypassed the proxy")
		}
	})
}

func TestOutboundCallsUseTheProxy(t *testing.T) {
	t.Parallel()
	wantCallsPassProxy(t, proxytest.Start(t).URL("http", proxytest.Password))
}

func TestOutboundCallsReportProxyRefusal(t *testing.T) {
	t.Parallel()
	wantRefusalsNameProxy(t, proxytest.Start(t).URL("http", "mistyped"), "mistyped")
}
