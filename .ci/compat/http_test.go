package compat

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

// A server is an HTTP listener of a running build.
type server struct {
	t      *testing.T
	addr   string
	stop   func()
	log    string     // the file with its output
	socket string     // if set, requests go to this Unix socket
	signer *clientKey // if set, requests are signed
}

type clientKey struct {
	Name, Pubkey string
	Seed         []byte
}

// newClientKey derives a host's key from its name.
func newClientKey(name string) clientKey {
	seed := sha256.Sum256([]byte(name))
	public := ed25519.NewKeyFromSeed(seed[:]).Public().(ed25519.PublicKey)
	return clientKey{name, base64.StdEncoding.EncodeToString(public), seed[:]}
}

func (s server) url() string { return "http://" + s.addr }

func (s server) as(key clientKey) server {
	s.signer = &key
	return s
}

// call sends a request such as "GET /healthz" and returns the status and body.
func (s server) call(route, body string) (int, string) {
	s.t.Helper()
	method, target, _ := strings.Cut(route, " ")
	req, err := http.NewRequest(method, s.url()+target, strings.NewReader(body))
	check(s.t, err)
	req.Header.Set("Content-Type", "application/json")
	if s.signer != nil {
		s.signer.sign(req, body)
	}
	transport := &http.Transport{DisableKeepAlives: true}
	if s.socket != "" {
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", s.socket) }
	}
	resp, err := (&http.Client{Transport: transport, Timeout: time.Minute}).Do(req)
	check(s.t, err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	check(s.t, err)
	return resp.StatusCode, string(b)
}

func (s server) get(target string) any {
	s.t.Helper()
	status, body := s.call("GET "+target, "")
	if status != http.StatusOK {
		s.t.Fatalf("GET %s: %d %s", target, status, body)
	}
	return decode(s.t, body)
}

// enrol returns the status of an enrolment, with the code and reason of a refusal.
func (s server) enrol(key clientKey, invite string) string {
	return s.enrolWithProof(key, func(string) string {
		if invite == "" {
			return ""
		}
		return fmt.Sprintf(`{"invite":%q}`, invite)
	})
}

// enrolWithProof is like enrol. prove returns the proof as JSON, or "" for none.
func (s server) enrolWithProof(key clientKey, prove func(challenge string) string) string {
	_, body := s.call("POST /v1/relay/challenge", fmt.Sprintf(`{"host":%q,"pubkey":%q}`, key.Name, key.Pubkey))
	proof := prove(textAt(decode(s.t, body), "challenge"))
	if proof != "" {
		proof = `,"proof":` + proof
	}
	signed := fmt.Appendf(nil, `{"challenge":%q,"host":%q,"owner_fp":"","pubkey":%q,"v":1}`, at(decode(s.t, body), "challenge"), key.Name, key.Pubkey)
	sig := base64.StdEncoding.EncodeToString(ed25519.Sign(ed25519.NewKeyFromSeed(key.Seed), signed))
	status, body := s.call("POST /v1/relay/enrol", fmt.Sprintf(`{"host":%q,"pubkey":%q,"sig":%q%s}`, key.Name, key.Pubkey, sig, proof))
	result, response := fmt.Sprint(status), decode(s.t, body)
	fields := []string{"code", "reason"}
	if at(response, "code") == "REVOKED" { // the fixtures before 0.9.0 expect no reason with it
		fields = fields[:1]
	}
	for _, field := range fields {
		if value, ok := at(response, field).(string); ok {
			result += " " + value
		}
	}
	return result
}

// sign signs a request as the released protocol specifies, independently of the code
// under test. The body must be printable ASCII, for which %q is canonical JSON.
func (k clientKey) sign(req *http.Request, body string) {
	path, ts := req.URL.RequestURI(), fmt.Sprint(time.Now().UnixMilli())
	if strings.HasPrefix(path, "/v1/") {
		path = req.URL.Path
	}
	payload := fmt.Appendf(nil, `{"body":%q,"method":%q,"path":%q,"ts":%q}`, req.Method+":"+path+":"+ts+":"+body, req.Method, path, ts)
	req.Header.Set("X-Mbx-Host", k.Name)
	req.Header.Set("X-Mbx-Key", k.Pubkey)
	req.Header.Set("X-Mbx-Ts", ts)
	req.Header.Set("X-Mbx-Sig", base64.StdEncoding.EncodeToString(ed25519.Sign(ed25519.NewKeyFromSeed(k.Seed), payload)))
}
