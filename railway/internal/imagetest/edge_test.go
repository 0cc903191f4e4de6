//go:build integration && linux

package imagetest

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const (
	relayURL  = "https://relay.example"
	issuerURL = "https://accounts.example"

	adminDomain = "relay-admin.example.com"

	certificateFile = "/etc/ssl/certs/ca-certificates.crt"
)

var domains = []string{
	"relay.example", adminDomain, "accounts.example", "alerts.example", "heartbeat.example",
	"storage.example", s3test.Bucket + ".storage.example",
}

// direct keeps no connection, which could outlive a container.
var direct = &http.Transport{DisableKeepAlives: true}

// registerDomains points the domains at the edge, and returns a certificate for them that this machine trusts.
func registerDomains(t *testing.T) tls.Certificate {
	public, private, err := ed25519.GenerateKey(nil)
	testkit.NoError(t, err)
	template := &x509.Certificate{DNSNames: domains, NotAfter: time.Now().AddDate(1, 0, 0)}
	der := testkit.Must(x509.CreateCertificate(rand.Reader, template, template, public, private))
	replaceFile(t, certificateFile, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
	replaceFile(t, "/etc/hosts", "127.0.0.1 localhost\n"+edgeAddress+" "+strings.Join(domains, " ")+"\n")
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
}

// replaceFile does not follow a link, which could lead out of the tests' private copy of /etc.
func replaceFile(t *testing.T, path, text string) {
	testkit.NoError(t, os.WriteFile(path+".new", []byte(text), 0o644), os.Rename(path+".new", path))
}

// An edge serves every domain over TLS, and receives the relay's alerts and heartbeats.
type edge struct {
	client     *http.Transport // trusts this edge
	alerts     testkit.Buffer
	heartbeats atomic.Int64
	adminCalls atomic.Int64 // the responses that the relay sent through the admin domain

	adminBodies bodyLimiter
}

func startEdge(t *testing.T, certificate tls.Certificate, p *platform) *edge {
	issuer := testkit.Start(t, exec.Command(testkit.Program(t), "accounts", "dev", "--dir", t.TempDir()+"/issuer",
		"--relay", relayURL, "--base-url", issuerURL, "--listen", "127.0.0.1:7380", "--strict", "--auto-approve"))
	issuer.WaitForText("listening on", 1)
	t.Setenv("MBX_TEST_MINIO", testkit.Must(filepath.Abs("testdata/minio")))
	bucket := newProxy(s3test.Start(t).URL)

	roots := x509.NewCertPool()
	roots.AddCert(testkit.Must(x509.ParseCertificate(certificate.Certificate[0])))
	e := &edge{client: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots}}}
	mux := http.NewServeMux()
	mux.Handle("relay.example/", behindCloudflare(p))
	mux.Handle(adminDomain+"/", e.adminBodies.wrap(e.toAdminPort(p)))
	mux.Handle("accounts.example/", newProxy("http://127.0.0.1:7380"))
	mux.Handle(s3test.Bucket+".storage.example/", bucket)
	mux.HandleFunc("heartbeat.example/", func(http.ResponseWriter, *http.Request) { e.heartbeats.Add(1) })
	mux.HandleFunc("POST alerts.example/", func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(&e.alerts, io.MultiReader(r.Body, strings.NewReader("\n"))); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		}
	})
	server := &httptest.Server{
		Listener: testkit.Must(net.Listen("tcp", edgeAddress+":443")),
		Config:   &http.Server{Handler: mux, ErrorLog: discardLog},
		TLS:      &tls.Config{Certificates: []tls.Certificate{certificate}},
	}
	server.StartTLS()
	t.Cleanup(func() {
		p.running.Wait() // a relay uses the bucket while it stops
		server.Close()
	})
	return e
}

// discardLog hides the connections that break whenever a process stops.
var discardLog = log.New(io.Discard, "", 0)

func newProxy(target string) *httputil.ReverseProxy {
	proxy := httputil.NewSingleHostReverseProxy(testkit.Must(url.Parse(target)))
	proxy.Transport, proxy.ErrorLog = direct, discardLog
	return proxy
}

// behindCloudflare passes requests to the active deployment, with the headers of Cloudflare and of Railway's proxy.
func behindCloudflare(p *platform) http.HandlerFunc {
	const client, cloudflare = "203.0.113.7", "198.51.100.9"
	service := withTimeLimits(newProxy(serviceURL))
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Server", "cloudflare")
		w.Header().Set("Cf-Ray", "0123456789abcdef-SJC")
		if p.domainRemoved.Load() || !p.latest().isActive() {
			http.Error(w, "Application failed to respond", http.StatusBadGateway)
			return
		}
		r.Header.Set("Cf-Connecting-Ip", client)
		r.Header.Set("X-Real-Ip", cloudflare)
		r.Header.Set("X-Forwarded-For", client+", "+cloudflare)
		r.Header.Set("X-Forwarded-Proto", "https")
		service.ServeHTTP(w, r)
	}
}

// toAdminPort is the admin domain, which bypasses Cloudflare. It fails the test for a response that a proxy may cache.
func (e *edge) toAdminPort(p *platform) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		port := p.adminPort.Load()
		if port == nil {
			http.Error(w, "Application not found", http.StatusNotFound)
			return
		}
		if !p.latest().isActive() {
			http.Error(w, "Application failed to respond", http.StatusBadGateway)
			return
		}
		r.Header.Set("X-Real-Ip", "203.0.113.8")
		r.Header.Set("X-Forwarded-Proto", "https")
		proxy := newProxy("http://" + serviceAddress + ":" + *port)
		proxy.ModifyResponse = func(response *http.Response) error {
			e.adminCalls.Add(1)
			if got := response.Header.Get("Cache-Control"); !strings.Contains(got, "no-store") {
				p.t.Errorf("%s %s: got Cache-Control %q; want no-store", r.Method, r.URL.Path, got)
			}
			return nil
		}
		withTimeLimits(proxy).ServeHTTP(w, r)
	}
}

// The strictest limits that Railway and Cloudflare have documented.
const (
	maxRequestTime = 5 * time.Minute
	maxSilence     = 100 * time.Second
)

// withTimeLimits makes a proxy end a request that takes too long, or during which the service sends nothing.
func withTimeLimits(proxy *httputil.ReverseProxy) http.Handler {
	proxy.Transport = &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return silenceLimiter{conn}, nil
	}}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), maxRequestTime)
		defer cancel()
		proxy.ServeHTTP(w, r.WithContext(ctx))
	})
}

type silenceLimiter struct{ net.Conn }

func (c silenceLimiter) Read(b []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(maxSilence)); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}
