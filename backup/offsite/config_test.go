package offsite

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestInvalidConfig(t *testing.T) {
	for want, c := range map[string]Config{
		"AWS_ACCESS_KEY_ID":           {Endpoint: "https://s3.example"},
		"AWS_ENDPOINT_URL is not set": {Region: "auto"},
		"without credentials":         {Endpoint: "https://user:hunter2@s3.example"},
		"if that is a bucket name":    {Endpoint: "https://s3.example/backups"},
		"has a path":                  {Endpoint: "project.example/storage/v1/s3"},
		"or a query":                  {Endpoint: "https://s3.example/?key=hunter2"},
		"use path or virtual":         {URLStyle: "dns"},
	} {
		_, err := NewClient(c).Folders(t.Context(), prefix)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%+v: got %v; want %q", c, err, want)
		}
	}
}

// If the endpoint names the bucket too, the server takes a listing for the download of an object.
func TestListingIsNeverAMissingFile(t *testing.T) {
	r := newRig(t)
	r.server.SetFault(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		s3test.Fail(w, http.StatusNotFound, "NoSuchKey")
	})
	r.client.versioned.Store(true)
	_, errFolders := r.client.Folders(t.Context(), prefix)
	_, errList := r.List(t.Context())
	_, errVersions := r.client.listVersions(t.Context(), prefix)
	for what, err := range map[string]error{"folders": errFolders, "backups": errList, "versions": errVersions, "upload": r.client.putBytes(t.Context(), prefix, nil)} {
		wantError(t, what, err, "if the host name in AWS_ENDPOINT_URL includes the bucket's name")
		if !errors.Is(err, ErrRejected) || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: got %v; want ErrRejected, and not fs.ErrNotExist", what, err)
		}
	}
	_, err := r.client.getSmall(t.Context(), prefix, 1)
	testkit.ErrorIs(t, "a download", err, fs.ErrNotExist)
	testkit.NoError(t, r.client.removeObject(t.Context(), prefix))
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

func TestCABundle(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<ListBucketResult/>") }))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	cert, dir := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})), t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		return testkit.Must(path, os.WriteFile(path, []byte(text), 0o644))
	}
	for path, want := range map[string]string{
		"":                   "set AWS_CA_BUNDLE",
		write("plain", cert): "",
		write("windows", "\ufeff"+strings.ReplaceAll(cert, "\n", "\r\n")): "",
		write("cr", strings.ReplaceAll(cert, "\n", "\r")):                 "",
		write("cut", cert[:200]):                                          "has no valid certificate",
		write("der", string(server.Certificate().Raw)):                    "expected PEM",
		dir + "/missing": "AWS_CA_BUNDLE: ",
		dir:              "AWS_CA_BUNDLE: ",
	} {
		_, err := NewClient(Config{Endpoint: server.URL, AccessKeyID: "id", SecretAccessKey: "secret", CABundle: path}).Folders(t.Context(), prefix)
		wantError(t, path, err, want)
	}
}
