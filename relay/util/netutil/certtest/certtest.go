// Package certtest writes TLS certificates for tests.
package certtest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Files names a self-signed certificate for 127.0.0.1 and *.mbx.invalid, and its key.
type Files struct{ Cert, Key string }

// New writes a certificate with serial number 1.
func New(t *testing.T) Files {
	dir := t.TempDir()
	f := Files{filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")}
	f.Renew(t, 1)
	return f
}

// Renew replaces both files. The certificate is valid for an hour before and after now.
func (f Files) Renew(t *testing.T, serial int64) { f.RenewAround(t, serial, time.Now()) }

// RenewAround is Renew as if it were called at the given time.
func (f Files) RenewAround(t *testing.T, serial int64, now time.Time) {
	t.Helper()
	if err := f.Write(serial, now); err != nil {
		t.Fatal(err)
	}
}

// Write is RenewAround for callers without a testing.T.
func (f Files) Write(serial int64, now time.Time) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(serial), Subject: pkix.Name{CommonName: "relay"}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: now.Add(-time.Hour), NotAfter: now.Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, DNSNames: []string{"*.mbx.invalid"}}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	at := time.Unix(1e9+serial, 0) // each version has its own modification time
	write := func(name, kind string, der []byte) error {
		return errors.Join(os.WriteFile(name, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600), os.Chtimes(name, at, at))
	}
	return errors.Join(write(f.Cert, "CERTIFICATE", cert), write(f.Key, "PRIVATE KEY", private))
}

// Pool trusts the current certificate.
func (f Files) Pool(t *testing.T) *x509.CertPool {
	t.Helper()
	b, err := os.ReadFile(f.Cert)
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(b)
	return pool
}
