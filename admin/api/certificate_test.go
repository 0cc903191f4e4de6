package api

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/netutil/certtest"
)

// trust makes the client trust the certificates in pool.
func (c *Client) trust(pool *x509.CertPool) *Client {
	c.http.Transport.(*http.Transport).TLSClientConfig = &tls.Config{RootCAs: pool}
	return c
}

func TestListenerWithTLS(t *testing.T) {
	t.Parallel()
	files := certtest.New(t)
	_, address := startListener(t, func(d *TCPServer) { d.CertFile, d.KeyFile = files.Cert, files.Key })
	if _, err := remote(t, "https://"+address, fullToken).trust(files.Pool(t)).Status(t.Context()); err != nil {
		t.Errorf("with trust: got %v; want nil", err)
	}
	_, err := remote(t, "https://"+address, fullToken).Status(t.Context())
	if err == nil || !strings.Contains(err.Error(), "not trusted") || errors.Is(err, ErrNotRunning) {
		t.Errorf("without trust: got %v; want an error about the certificate", err)
	}
	if _, err := remote(t, "http://"+address, fullToken).Status(t.Context()); err == nil || errors.Is(err, ErrNotRunning) {
		t.Errorf("without TLS: got %v; want an error", err)
	}
	_, err = tls.Dial("tcp", address, &tls.Config{RootCAs: files.Pool(t), MaxVersion: tls.VersionTLS11, MinVersion: tls.VersionTLS10})
	if err == nil {
		t.Error("with TLS 1.1: got a connection; want none")
	}
}

// A renewed certificate is served without a restart. A partly written one is ignored.
func TestCertificateIsRenewed(t *testing.T) {
	t.Parallel()
	files := certtest.New(t)
	_, address := startListener(t, func(d *TCPServer) { d.CertFile, d.KeyFile = files.Cert, files.Key })
	serial := func() int64 {
		c, err := tls.Dial("tcp", address, &tls.Config{InsecureSkipVerify: true})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		return c.ConnectionState().PeerCertificates[0].SerialNumber.Int64()
	}
	if got := serial(); got != 1 {
		t.Errorf("got certificate %d; want 1", got)
	}
	old, err := os.ReadFile(files.Key)
	if err != nil {
		t.Fatal(err)
	}
	files.Renew(t, 2)
	renewed, err := os.ReadFile(files.Key)
	if err != nil {
		t.Fatal(err)
	}
	for _, half := range [][]byte{old, []byte("half"), nil} {
		if err := os.WriteFile(files.Key, half, 0o600); err != nil {
			t.Fatal(err)
		}
		if got := serial(); got != 1 {
			t.Errorf("half renewed: got certificate %d; want 1 still", got)
		}
	}
	if err := os.Remove(files.Key); err != nil {
		t.Fatal(err)
	}
	if got := serial(); got != 1 {
		t.Errorf("without a key: got certificate %d; want 1 still", got)
	}
	if err := os.WriteFile(files.Key, renewed, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := serial(); got != 2 {
		t.Errorf("renewed: got certificate %d; want 2", got)
	}
}
