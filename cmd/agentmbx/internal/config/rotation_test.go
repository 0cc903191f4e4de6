package config

import (
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// readWithSecretFile reads settings whose variable comes from a file. replace("-") removes it.
func readWithSecretFile(t *testing.T, variable, text string) (s Settings, read func() (Settings, error), replace func(string)) {
	path := filepath.Join(t.TempDir(), "secret")
	replace = func(text string) {
		err := os.WriteFile(path, []byte(text), 0o600)
		if text == "-" {
			err = os.Remove(path)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	replace(text)
	read = func() (Settings, error) {
		s, _, err := settingsCase{env: map[string]string{variable + "_FILE": path, "MBX_RELAY_DIR": filepath.Dir(path)}}.read(t)
		return s, err
	}
	s, err := read()
	if err != nil {
		t.Fatal(err)
	}
	return s, read, replace
}

func TestRotatedURL(t *testing.T) {
	const first, second = testDatabaseURL + "?sslmode=require", "postgres://other:hunter3@127.0.0.1:5432/mail?sslmode=require"
	s, read, replace := readWithSecretFile(t, EnvDatabaseURL, first)
	for n := range len(second) {
		replace(second[:n])
		err := s.SecretFiles.apply(new(Settings).Table())
		if got := s.Current().DatabaseURL; got != first || err == nil || strings.Contains(err.Error(), "hunter") {
			t.Fatalf("half-written %q: got %q, %v; want the first URL, and an error without a password", second[:n], got, err)
		}
	}
	for _, c := range []struct {
		text    string
		restart int
	}{{"\ufeff" + second + "\r\n", 0}, {strings.Replace(first, "5432", "5433", 1), 1}} {
		replace(c.text)
		next, err := read()
		merged, _, restart := s.Reload(next)
		if err != nil || merged.DatabaseURL != second || len(restart) != c.restart || !maps.Equal(s.Agreed(), next.Agreed()) {
			t.Errorf("%q: got %q, a restart for %q, %v; want the second URL and %d restarts", c.text, merged.DatabaseURL, restart, err, c.restart)
		}
	}
}

func TestWithoutLogin(t *testing.T) {
	for a, b := range map[string]string{
		"http://h/db":                            "http://u:p@ss@h/db",
		"postgres://h/db?user=a&password=b&x=1":  "postgres://h/db?user=c&password=d&x=1",
		`user=a password='b \' c' host=h port=1`: "user=b password=a&b host=h port=1",
	} {
		if withoutLogin(a) != withoutLogin(b) || withoutLogin(a) == withoutLogin(b+"0") {
			t.Errorf("got %q and %q; want only the user and password removed", withoutLogin(a), withoutLogin(b))
		}
	}
}

func TestOnlyALastingSecretFailureIsReported(t *testing.T) {
	s, _, replace := readWithSecretFile(t, "AWS_SESSION_TOKEN", "first")
	synctest.Test(t, func(t *testing.T) {
		var hub fault.Hub
		reports := make(chan error, 10)
		hub.SetObserver(func(_ fault.Source, _ string, err error) { reports <- err })
		go s.SecretFiles.Watch(t.Context(), hub.Logger(slog.New(slog.DiscardHandler)))
		for i, step := range []struct {
			text, want string
			reports    int
		}{{"", "first", 0}, {"second", "second", 1}, {"-", "second", 1}, {"-", "second", 2}, {"-", "second", 2}, {"third", "third", 3}} {
			replace(step.text)
			synctest.Sleep(secretCheckEvery)
			if got := s.S3.Refresher.Refresh(s.S3).SessionToken; got != step.want || len(reports) != step.reports {
				t.Fatalf("step %d: got %q and %d reports; want %+v", i, got, len(reports), step)
			}
		}
		if first := <-reports; first != nil {
			t.Errorf("got %v; want the first success", first)
		}
		if began, ended := <-reports, <-reports; !strings.Contains(began.Error(), "AWS_SESSION_TOKEN_FILE") || ended != nil {
			t.Errorf("got %v, then %v; want the variable, then nil", began, ended)
		}
	})
}
