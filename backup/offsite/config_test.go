package offsite

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
)

func TestParseURL(t *testing.T) {
	for in, want := range map[string]string{
		"s3://backups":               "s3://backups",
		"S3://backups/":              "s3://backups",
		"s3://backups//a b/ü//":      "s3://backups/a b/ü",
		"s3://backups/50%25+x":       "s3://backups/50%25+x",
		"https://backups.example":    "",
		"s3://":                      "",
		"s3:///prefix":               "",
		"s3://key:hunter2@backups/x": "",
		"s3://localhost:9000/x":      "",
		"s3://backups/x?region=eu":   "",
		"s3://backups/../x":          "",
		"s3://backups/${{ENV}}":      "",
		"s3://backups/a\x1b[2J":      "",
	} {
		at, err := ParseURL(in)
		if want == "" && (err == nil || strings.Contains(err.Error(), "hunter2")) || want != "" && (err != nil || at.String() != want) {
			t.Errorf("%q: got %q, %v; want %q", in, at, err, want)
		}
	}
}

func FuzzParseURL(f *testing.F) {
	f.Add("s3://backups/a/b")
	f.Add("s3://backups//")
	f.Fuzz(func(t *testing.T, s string) {
		if at, err := ParseURL(s); err == nil {
			if again, err := ParseURL(at.String()); err != nil || again != at {
				t.Errorf("%q: got %v, then %v, %v", s, at, again, err)
			}
		}
	})
}

func TestInvalidConfig(t *testing.T) {
	for want, c := range map[string]Config{
		"AWS_ACCESS_KEY_ID":           {Endpoint: "https://s3.example"},
		"AWS_ENDPOINT_URL is not set": {Region: "auto"},
		"without credentials":         {Endpoint: "https://user:hunter2@s3.example"},
		"or a bucket name":            {Endpoint: "https://s3.example/backups"},
		"use path or virtual":         {URLStyle: "dns"},
	} {
		_, err := NewClient(c).Folders(t.Context(), prefix)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%+v: got %v; want %q", c, err, want)
		}
	}
}

func TestURLStyles(t *testing.T) {
	t.Parallel()
	server := s3test.Start(t)
	requests := make(chan string, 1)
	server.SetFault(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		requests <- r.Host + r.URL.Path
		s3test.Fail(w, http.StatusForbidden, "AccessDenied")
	})
	for _, c := range []struct{ endpoint, style, bucket, want string }{
		{"s3.example", "", "backups", "backups.s3.example/"},
		{"s3.example", "virtual", "backups", "backups.s3.example/"},
		{"s3.example", "virtual-host", "backups", "backups.s3.example/"},
		{"s3.example", "Path", "backups", "s3.example/backups/"},
		{"s3.example", "", "my.backups", "s3.example/my.backups/"},
		{"minio:9000", "", "backups", "minio:9000/backups/"},
		{"127.0.0.1:9000", "virtual", "backups", "127.0.0.1:9000/backups/"},
	} {
		config := configOf(server)
		config.Endpoint, config.URLStyle = "http://"+c.endpoint, c.style
		client := NewClient(config)
		client.transport.Proxy = nil
		client.transport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return client.dial(ctx, network, strings.TrimPrefix(server.URL, "http://"))
		}
		_, _ = client.Folders(t.Context(), Location{Bucket: c.bucket})
		if got := <-requests; got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
