package netutil

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// CertPair is a certificate and its key, read again when their files change. While the
// new files are unusable, the previous certificate stays in use. A Pair is safe for
// concurrent use.
type CertPair struct {
	certFile, keyFile string
	log               *slog.Logger
	now               func() time.Time

	mu         sync.Mutex
	pair       *tls.Certificate
	loaded     fileStamps // of the files that pair came from
	failed     fileStamps // of the files that last failed to load
	failedAt   time.Time  // when they failed
	lastLogged string     // the error that was logged last, or ""
	reads      int        // number of times the files were read, for tests
}

// retryInterval is how often unusable files are read again without a new stamp, because their
// permissions may have changed.
const retryInterval = time.Second

// fileStamps identifies a version of the two files.
type fileStamps [2]struct {
	at   time.Time
	size int64
}

// LoadCertPair reads the files. The Pair logs later failures to read them.
func LoadCertPair(certFile, keyFile string, log *slog.Logger, now func() time.Time) (*CertPair, error) {
	c := &CertPair{certFile: certFile, keyFile: keyFile, log: log, now: now}
	files, err := c.statFiles()
	if err != nil {
		return nil, err
	}
	return c, c.loadFiles(files)
}

// Config returns a server configuration that uses the current certificate.
func (p *CertPair) Config() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS12,
		NextProtos:     []string{"http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return p.currentCert(), nil },
	}
}

// Problem describes a certificate that is not valid now, or is in the last tenth of its
// lifetime, by when it should have been renewed. Otherwise it returns "".
func (p *CertPair) Problem() string {
	leaf, now := p.currentCert().Leaf, p.now()
	end := leaf.NotAfter.UTC().Format(time.RFC3339)
	switch {
	case now.After(leaf.NotAfter):
		return "the TLS certificate expired at " + end + ": hosts cannot connect until it is renewed"
	case now.Before(leaf.NotBefore):
		return "the TLS certificate is not valid yet: check the clock"
	case leaf.NotAfter.Sub(now) < min(leaf.NotAfter.Sub(leaf.NotBefore)/10, maxWarning):
		return "the TLS certificate expires at " + end + ": renew it"
	}
	return ""
}

// Invalid reports whether the certificate has expired or is not valid yet.
func (p *CertPair) Invalid() bool {
	leaf, now := p.currentCert().Leaf, p.now()
	return now.After(leaf.NotAfter) || now.Before(leaf.NotBefore)
}

// maxWarning limits how early Problem reports a long-lived certificate.
const maxWarning = 14 * 24 * time.Hour

func (p *CertPair) currentCert() *tls.Certificate {
	p.mu.Lock()
	defer p.mu.Unlock()
	files, err := p.statFiles()
	if err == nil && files != p.loaded {
		now := p.now()
		if files == p.failed && now.Sub(p.failedAt) < retryInterval && !now.Before(p.failedAt) {
			return p.pair
		}
		if err = p.loadFiles(files); err != nil {
			p.failed, p.failedAt = files, now
		}
	}
	p.logChange(err)
	return p.pair
}

// logChange logs an error once, and its end.
func (p *CertPair) logChange(err error) {
	text := ""
	if err != nil {
		text = err.Error()
	}
	if text == p.lastLogged {
		return
	}
	p.lastLogged = text
	if err != nil {
		p.log.Warn("the changed TLS certificate cannot be used; serving the previous one", "file", p.certFile, "err", err)
		return
	}
	p.log.Info("the TLS certificate is readable again and in use", "file", p.certFile)
}

func (p *CertPair) statFiles() (s fileStamps, err error) {
	for i, name := range []string{p.certFile, p.keyFile} {
		st, err := os.Stat(name)
		if err != nil {
			return fileStamps{}, err
		}
		if !st.Mode().IsRegular() { // opening a pipe would block
			return fileStamps{}, fmt.Errorf("%s is not a file", name)
		}
		s[i].at, s[i].size = st.ModTime(), st.Size()
	}
	return s, nil
}

const maxFile = 1 << 20

// loadFiles reads the certificate and key and records files as their version. Errors do not
// quote their contents.
func (p *CertPair) loadFiles(files fileStamps) error {
	p.reads++
	cert, err := safefile.Read(p.certFile, maxFile)
	if err != nil {
		return err
	}
	key, err := safefile.Read(p.keyFile, maxFile)
	if err != nil {
		return err
	}
	pair, err := tls.X509KeyPair(pemText(cert), pemText(key))
	if err != nil {
		return fmt.Errorf("%s and %s are not a certificate and its key: %w; both must be PEM files, and the key must not be encrypted", p.certFile, p.keyFile, err)
	}
	if pair.Leaf, err = x509.ParseCertificate(pair.Certificate[0]); err != nil {
		return fmt.Errorf("%s: %w", p.certFile, err)
	}
	p.pair, p.loaded = &pair, files
	return nil
}

// pemText decodes a PEM file. Package pem silently skips a block that is indented or
// follows a byte order mark, as in a chain concatenated from files saved on Windows.
func pemText(file []byte) (text []byte) {
	for line := range strings.Lines(strings.ReplaceAll(string(input.Text(file)), "\r", "\n")) {
		text = append(text, input.Trim(line)+"\n"...)
	}
	return text
}
