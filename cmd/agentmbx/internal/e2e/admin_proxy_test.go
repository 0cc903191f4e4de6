package e2e

//test:file bucket

import (
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// cutWriter ends a response after left bytes, as a proxy does at its time limit.
type cutWriter struct {
	http.ResponseWriter
	left int
}

func (c *cutWriter) Write(p []byte) (int, error) {
	n, err := c.ResponseWriter.Write(p[:min(len(p), c.left)])
	if c.left -= n; c.left == 0 {
		_ = http.NewResponseController(c.ResponseWriter).Flush()
		panic(http.ErrAbortHandler)
	}
	return n, err
}

// unreliableEdge is a TLS proxy, 100 ms from the relay. It cuts every download after 100 KiB, and
// fails every other poll of a job.
type unreliableEdge struct {
	url, caFile string
	downloads   atomic.Int32
}

func startUnreliableEdge(t *testing.T, address string) *unreliableEdge {
	edge := new(unreliableEdge)
	next := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: testkit.DelayingProxy(t, address)})
	next.ErrorLog = log.New(io.Discard, "", 0)
	next.ModifyResponse = func(resp *http.Response) error {
		if got := resp.Header.Get("Cache-Control"); got != "no-store" && resp.StatusCode != http.StatusBadGateway {
			t.Errorf("%s: got Cache-Control %q; want no-store", resp.Request.URL.Path, got)
		}
		return nil
	}
	var polls atomic.Int32
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Set("X-Real-IP", "198.51.100.7")
		switch {
		case r.URL.Path == "/v1/run" && polls.Add(1)%2 == 1:
			http.Error(w, "Application failed to respond", http.StatusBadGateway)
		case strings.HasSuffix(r.URL.Path, "/download"):
			edge.downloads.Add(1)
			next.ServeHTTP(&cutWriter{w, 100 << 10}, r)
		default:
			next.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	edge.url, edge.caFile = server.URL, filepath.Join(t.TempDir(), "ca.pem")
	writeFile(t, edge.caFile, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	return edge
}

func TestCronAndRestoreThroughAProxy(t *testing.T) {
	r := newFetchRelay(t, "MBX_ADMIN_TRUST_PROXY=real-ip", "MBX_BACKUP_COMPRESS=false") // so that the edge interrupts the download
	r.push()
	edge := startUnreliableEdge(t, r.address)
	as := func(token string, args ...string) commandResult {
		t.Helper()
		return runProgram(t, nil, append(append([]string{"relay"}, args...), "--url", edge.url, "--ca-file", edge.caFile, "--token-file", token)...)
	}
	cron, copies := filepath.Join(t.TempDir(), "cron.token"), t.TempDir()+"/"
	as(r.token, "admin", "tokens", "create", "cron", "--backups", "--expires", "10d", "--out", cron).want(t, 0, "with backups access")
	for range 12 { // enough to lock out an address that connects directly
		adminStatus(t, "http://"+r.address+"/v1/status", "a-guess-that-is-wrong", "")
	}
	if got := adminStatus(t, "http://"+r.address+"/v1/status", "a-guess-that-is-wrong", ""); got != http.StatusTooManyRequests {
		t.Errorf("got %d; want 429", got)
	}

	taken := decode[backup.Manifest](t, as(cron, "backup", copies, "--keep", "2", "--json"))
	if n := int64(edge.downloads.Load()); n < 2 || n > taken.Bytes/(100<<10)+1 {
		t.Errorf("got %d requests for %d bytes; want one for each 100 KiB", n, taken.Bytes)
	}
	as(cron, "admin", "backups", "download", taken.Offsite, filepath.Join(t.TempDir(), "from-the-bucket.db.age")).want(t, 0, "from-the-bucket")
	if got := as(cron, "drill", "--quiet"); got.code != 0 || got.out+got.errw != "" {
		t.Errorf("got %+v; want a silent drill", got)
	}
	as(cron, "drill", "latest").want(t, 0, "")
	as(cron, "log", "--op", "backup-download").want(t, 0, "token:cron tcp:198.51.100.7")
	as(cron, "status").want(t, 0, "the admin token cron is in use")
	as(cron, "backup", copies, "--plain").want(t, 3, "may not use --plain")
	as(cron, "drill", taken.File).want(t, 3, "may not drill a file that the relay does not list")
	as(cron, "restore", "latest", "--restart", "--yes").want(t, 3, "")

	as(r.token, "restore", "latest", "--restart", "--yes").want(t, 0, "restored")
	as(cron, "backup", copies, "--keep", "2").want(t, 0, "use a token with full access")
	as(r.token, "admin", "tokens", "revoke", "cron", "--yes").want(t, 0, "revoked")
	as(cron, "backup", copies).want(t, 3, "revoked")
}

// A relay keeps a run's result only in memory, so a command that polls across a restart gets none.
func TestBackupAcrossARestartOfTheRelay(t *testing.T) {
	r := newFetchRelay(t)
	client := testkit.Must(api.Remote("http://"+r.address, strings.TrimSpace(string(testkit.Must(os.ReadFile(r.token)))), nil))
	next := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: r.address})
	polled, restarted := make(chan struct{}), make(chan struct{})
	holdFirstPoll := sync.OnceFunc(func() {
		close(polled)
		<-restarted
	})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if q.URL.Path == "/v1/run" {
			holdFirstPoll()
		}
		next.ServeHTTP(w, q)
	}))
	defer proxy.Close()
	restart := sync.OnceFunc(func() { close(restarted) })
	defer restart()

	copies := t.TempDir()
	cron := launch(t, program(t, "relay", "backup", copies, "--url", proxy.URL, "--token-file", r.token))
	<-polled
	testkit.WaitUntil(t, "the backup has finished", func() bool {
		return testkit.Must(client.Status(t.Context())).Job(admin.JobBackup).LastOK != nil
	})
	r.Kill()
	r.serve()
	restart()
	cron.WaitForText("this copy", 1)
	testkit.Equal(t, "the copy and its manifest", len(testkit.Must(os.ReadDir(copies))), 2)
}
