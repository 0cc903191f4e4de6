package postgres

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
)

// wantConnectError checks that every way to connect fails with want, and with nothing from
// the DSN.
func wantConnectError(t *testing.T, dsn, want string) {
	t.Helper()
	_, err1 := Open(t.Context(), dsn)
	_, err2 := OpenProducer(t.Context(), dsn)
	_, err3 := Migrate(t.Context(), dsn)
	for _, err := range []error{err1, err2, err3} {
		text := fmt.Sprintf("%v %+v", err, err)
		if !strings.Contains(text, want) {
			t.Errorf("got %v; want %q in it", err, want)
		}
		for _, part := range []string{secret, "marked", "127.0.0.1", "test_", "login_", os.TempDir()} {
			if strings.Contains(text, part) {
				t.Errorf("got %v; want no %q in it", err, part)
			}
		}
	}
}

// certificate is self-signed. Its fields are PEM, and file contains cert.
type certificate struct{ cert, key, file string }

func newCertificate(t *testing.T, ip string, expires time.Time) certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{IPAddresses: []net.IP{net.ParseIP(ip)}, NotBefore: expires.AddDate(-1, 0, 0), NotAfter: expires}
	template.Subject.CommonName = "marked"
	certDER, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	encode := func(kind string, der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	c := certificate{encode("CERTIFICATE", certDER), encode("PRIVATE KEY", keyDER), filepath.Join(t.TempDir(), "ca.pem")}
	if err := os.WriteFile(c.file, []byte(c.cert), 0o600); err != nil {
		t.Fatal(err)
	}
	return c
}

// fakeServer reads a request for TLS and passes the connection to respond.
func fakeServer(t *testing.T, respond func(net.Conn)) (dsn string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			if _, err := io.ReadFull(conn, make([]byte, 8)); err == nil {
				respond(conn)
			}
			conn.Close()
		}
	}()
	return fmt.Sprintf("postgres://marked:%s@%s/marked", secret, l.Addr())
}

// serve starts a server that only presents the certificate.
func (c certificate) serve(t *testing.T) (dsn string) {
	t.Helper()
	pair, err := tls.X509KeyPair([]byte(c.cert), []byte(c.key))
	if err != nil {
		t.Fatal(err)
	}
	return fakeServer(t, func(conn net.Conn) {
		_, _ = io.WriteString(conn, "S")
		_ = tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{pair}}).Handshake()
	})
}

// These cases need no PostgreSQL.
func TestTLSHandshakeErrors(t *testing.T) {
	t.Parallel()
	refusing := fakeServer(t, func(conn net.Conn) { _, _ = io.WriteString(conn, "N") })
	wantConnectError(t, refusing+"?sslmode=require", "the server refused TLS")
	wantConnectError(t, refusing+"?sslmode=prefer", "the connection was closed")
	wantConnectError(t, refusing+"?sslmode=verify-full&sslrootcert="+filepath.Join(t.TempDir(), "marked"), "check sslrootcert")

	expired := newCertificate(t, "127.0.0.1", time.Now().Add(-time.Hour))
	wantConnectError(t, expired.serve(t)+"?sslmode=verify-full&sslrootcert="+expired.file, "certificate is expired")
}

// Anyone can get a certificate from a public CA, so only its name identifies the server. Go checks
// the name before the chain, so the test need not change the system's roots.
func TestVerifyCAChecksTheNameWithoutRootCertificate(t *testing.T) {
	t.Setenv("HOME", t.TempDir()) // without .postgresql/root.crt
	t.Setenv("PGSSLROOTCERT", "")
	dsn := newCertificate(t, "127.0.0.2", time.Now().AddDate(0, 0, 1)).serve(t)
	const advice = "for another host name: use that name in the database URL; if a private CA signed it, you can instead set sslrootcert"
	for _, query := range []string{"sslmode=verify-ca", "sslmode=verify-ca&sslrootcert=system", "sslmode=verify-full"} {
		wantConnectError(t, dsn+"?"+query, advice)
	}
}

//test:slow
func TestTLSErrorsOfTheServer(t *testing.T) {
	t.Parallel()
	tomorrow := time.Now().AddDate(0, 0, 1)
	c, other := newCertificate(t, "127.0.0.2", tomorrow), newCertificate(t, "127.0.0.2", tomorrow)
	s, withTLS := postgrestest.StartTCP(t, map[string]string{"cert": c.cert, "key": c.key, "hba": "local all all scram-sha-256\nhostssl all marked 127.0.0.1/32 scram-sha-256\n"},
		"ssl=on", "ssl_cert_file=../cert", "ssl_key_file=../key", "hba_file=hba")
	_, withoutTLS := postgrestest.StartTCP(t, nil)
	name, admin := s.Database(t)
	s.Exec(t, admin, fmt.Sprintf("CREATE ROLE marked LOGIN SUPERUSER PASSWORD '%s'", secret))
	dsn := func(user, password, address, query string) string {
		return fmt.Sprintf("postgres://%s:%s@%s/%s?%s", user, password, address, name, query)
	}
	for _, tt := range []struct{ name, dsn, want string }{
		{"refused", dsn("marked", secret, withoutTLS, "sslmode=require"), "the server refused TLS"},
		{"refused but optional", dsn("marked", secret, withoutTLS, "sslmode=prefer"), "check the user name and password"},
		{"channel binding without TLS", dsn("marked", secret, withoutTLS, "channel_binding=require"), "check channel_binding"},
		{"required", dsn("marked", secret, withTLS, "sslmode=disable"), "without TLS: set sslmode"},
		{"wrong password on the second attempt", dsn("marked", secret+"2", withTLS, "sslmode=allow"), "check the user name and password"},
		{"no rule", dsn("marked_other", secret, withTLS, "sslmode=prefer"), "pg_hba.conf does not allow this connection: add a rule"},
		{"unknown CA", dsn("marked", secret, withTLS, "sslmode=verify-ca&sslrootcert="+other.file), "not trusted: set sslrootcert"},
		{"wrong name", dsn("marked", secret, withTLS, "sslmode=verify-full&sslrootcert="+c.file), "for another host name"},
	} {
		t.Run(tt.name, func(t *testing.T) { wantConnectError(t, tt.dsn, tt.want) })
	}
	if _, err := Migrate(t.Context(), dsn("marked", secret, withTLS, "sslmode=verify-ca&sslrootcert="+c.file)); err != nil {
		t.Errorf("after following the advice: %v", err)
	}
}
