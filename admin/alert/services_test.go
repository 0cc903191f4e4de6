//go:build integration && linux

package alert_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// service is a real server that runs for the duration of a test.
type service struct {
	t *testing.T
	// host is a random loopback address, so that tests can use fixed ports in parallel.
	host string
	dir  string
}

func newService(t *testing.T) service {
	var ip [3]byte
	rand.Read(ip[:])
	return service{t: t, host: fmt.Sprintf("127.%d.%d.%d", 1+ip[0]%254, ip[1], 1+ip[2]%254), dir: t.TempDir()}
}

// file writes a file into the server's working directory and returns its name.
func (s service) file(name, content string) string {
	s.t.Helper()
	testkit.NoError(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(content), 0o600))
	return name
}

// certificate writes cert.pem and key.pem for s.host, and returns a pool that trusts them.
func (s service) certificate() *x509.CertPool {
	s.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	testkit.NoError(s.t, err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), IPAddresses: []net.IP{net.ParseIP(s.host)}, NotAfter: time.Now().Add(time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	testkit.NoError(s.t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	testkit.NoError(s.t, err)
	public := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	s.file("cert.pem", string(public))
	s.file("key.pem", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(public)
	return roots
}

// start runs a program and waits until it listens on all ports.
func (s service) start(ports []string, program string, args ...string) {
	s.t.Helper()
	var output logBuffer
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = s.dir, []string{"TMPDIR=" + s.dir}, &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		s.t.Fatalf("start %s (.ci/integration installs it): %v", program, err)
	}
	exited := make(chan struct{})
	go func() { cmd.Wait(); close(exited) }()
	s.t.Cleanup(func() { cmd.Process.Kill(); <-exited })
	poll, timeout := time.Tick(20*time.Millisecond), time.After(testkit.Timeout)
	for len(ports) > 0 {
		select {
		case <-exited:
			s.t.Fatalf("%s exited: %s", program, output.take())
		case <-timeout:
			s.t.Fatalf("%s does not listen on port %s: %s", program, ports[0], output.take())
		case <-poll:
		}
		if conn, err := net.Dial("tcp", s.host+":"+ports[0]); err == nil {
			conn.Close()
			ports = ports[1:]
		}
	}
}

// get returns the body of a successful response.
func (s service) get(url string) []byte {
	s.t.Helper()
	res, err := http.Get(url)
	testkit.NoError(s.t, err)
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != http.StatusOK {
		s.t.Fatalf("GET %s: got %s, %s, %v", url, res.Status, body, err)
	}
	return body
}
