package netutil

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/netutil/certtest"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Each new fault is logged once, and so is its end. Unusable files are not read at every
// handshake.
func TestBadCertificateIsLoggedOnce(t *testing.T) {
	t.Parallel()
	files := certtest.New(t)
	now := time.Unix(1e9, 0)
	var lines bytes.Buffer
	c, err := LoadCertPair(files.Cert, files.Key, slog.New(slog.NewTextHandler(&lines, nil)), func() time.Time { return now })
	if err != nil {
		t.Fatal(err)
	}
	key, err := os.ReadFile(files.Key)
	if err != nil {
		t.Fatal(err)
	}
	remove := func(name string) func() error { return func() error { return os.Remove(name) } }
	write := func(name string, b []byte, at int64) func() error {
		return func() error {
			return errors.Join(os.WriteFile(name, b, 0o600), os.Chtimes(name, time.Unix(at, 0), time.Unix(at, 0)))
		}
	}
	for _, tt := range []struct {
		name   string
		change func() error
		reads  int
		says   string // the expected log text, or ""
	}{
		{"as it is", func() error { return nil }, 0, ""},
		{"no key", remove(files.Key), 0, "no such file"},
		{"no key still", func() error { return nil }, 0, ""},
		{"half a key", write(files.Key, key[:40], 2e9), 1, "not a certificate and its key"},
		{"half a key still", func() error { return nil }, 0, ""},
		{"another half", write(files.Key, key[40:], 2e9+1), 1, ""},
		{"no key again", remove(files.Key), 0, "no such file"},
		{"all back", write(files.Key, key, 2e9+2), 1, "in use"},
		{"all back still", func() error { return nil }, 0, ""},
	} {
		if err := tt.change(); err != nil {
			t.Fatal(err)
		}
		lines.Reset()
		before := c.reads
		for range 100 {
			if c.currentCert() == nil {
				t.Fatalf("%s: got no certificate", tt.name)
			}
		}
		if got := c.reads - before; got != tt.reads {
			t.Errorf("%s: got %d reads in 100 handshakes; want %d", tt.name, got, tt.reads)
		}
		if n := strings.Count(lines.String(), "\n"); n > 1 || (n == 1) != (tt.says != "") || !strings.Contains(lines.String(), tt.says) {
			t.Errorf("%s: got %q; want one line with %q, or none", tt.name, lines.String(), tt.says)
		}
	}
	// A change that leaves size and time as they were is noticed a second later.
	if err := write(files.Key, key[:len(key)-1], 3e9)(); err != nil {
		t.Fatal(err)
	}
	if err := write(files.Key, bytes.Repeat([]byte("x"), len(key)), 3e9)(); err != nil {
		t.Fatal(err)
	}
	c.currentCert()
	if err := write(files.Key, key, 3e9)(); err != nil {
		t.Fatal(err)
	}
	c.currentCert()
	if c.lastLogged == "" {
		t.Error("within a second: got the files read again")
	}
	now = now.Add(time.Second)
	c.currentCert()
	if c.lastLogged != "" {
		t.Errorf("a second later: got %s; want them read again", c.lastLogged)
	}
}

func TestCertificateSavedOnWindows(t *testing.T) {
	f := certtest.New(t)
	for _, name := range []string{f.Cert, f.Key} {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		saved := "\ufeff" + strings.ReplaceAll(string(b), "\n", " \r\n")
		if err := os.WriteFile(name, []byte(saved+saved), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c := CertPair{certFile: f.Cert, keyFile: f.Key}
	if err := c.loadFiles(fileStamps{}); err != nil || len(c.pair.Certificate) != 2 {
		t.Fatalf("got %v; want a chain of two certificates", err)
	}
}

func TestProblem(t *testing.T) {
	t.Parallel()
	files, issued := certtest.New(t), time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	files.RenewAround(t, 2, issued)
	var now time.Time
	c, err := LoadCertPair(files.Cert, files.Key, slog.New(slog.DiscardHandler), func() time.Time { return now })
	if err != nil {
		t.Fatal(err)
	}
	for age, want := range map[time.Duration]string{
		-61 * time.Minute: "not valid yet",
		47 * time.Minute:  "",
		49 * time.Minute:  "expires at 2027-01-01T13:00:00Z",
		61 * time.Minute:  "expired at 2027-01-01T13:00:00Z",
	} {
		now = issued.Add(age)
		if got := c.Problem(); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("after %s: got %q; want %q", age, got, want)
		}
	}
	now = issued.Add(24 * time.Hour)
	files.RenewAround(t, 3, now)
	if c.Problem() != "" {
		t.Errorf("renewed: got %q; want no problem", c.Problem())
	}
}

func TestHugeFileIsRefused(t *testing.T) {
	path := t.TempDir() + "/cert.pem"
	if err := os.WriteFile(path, make([]byte, maxFile+1), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := LoadCertPair(path, path, slog.Default(), time.Now); !errors.Is(err, safefile.ErrTooLarge) {
		t.Errorf("got %v; want ErrTooLarge", err)
	}
}
