package e2e

//test:file bucket

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// fetchRelay is a running bucketRelay that also serves its admin API over TCP.
type fetchRelay struct {
	*bucketRelay
	address, token, readToken string
}

func newFetchRelay(t *testing.T, env ...string) fetchRelay {
	full, fullHash := newToken(t)
	reader, readerHash := newToken(t)
	address := "127.0.0.1:" + quietPort(t)
	r := newBucketRelay(t, append(env, "MBX_ADMIN_LISTEN="+address, "MBX_ADMIN_TOKEN_SHA256="+fullHash, "MBX_ADMIN_READONLY_TOKEN_SHA256="+readerHash)...)
	r.serveHosts()
	return fetchRelay{r, address, full, reader}
}

// remote runs a command as on another machine.
func (r fetchRelay) remote(args ...string) commandResult {
	r.t.Helper()
	return runProgram(r.t, []string{"MBX_ADMIN_URL=http://" + r.address, "MBX_ADMIN_TOKEN_FILE=" + r.token}, append([]string{"relay"}, args...)...)
}

// proxy returns the URL of an admin API whose downloads go through fault.
func (r fetchRelay) proxy(fault s3test.Fault) string {
	next := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: r.address})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if strings.HasSuffix(q.URL.Path, "/download") {
			fault(w, q, next)
		} else {
			next.ServeHTTP(w, q)
		}
	}))
	r.t.Cleanup(server.Close)
	return server.URL
}

func (r fetchRelay) denyBucket() {
	r.bucket.SetFault(func(w http.ResponseWriter, q *http.Request, _ http.Handler) {
		_, _ = io.Copy(io.Discard, q.Body)
		s3test.Fail(w, http.StatusForbidden, "AccessDenied")
	})
}

func TestFetchBackup(t *testing.T) {
	r := newFetchRelay(t, "MBX_BACKUP_KEEP=1")
	dir, identity := t.TempDir(), filepath.Join(t.TempDir(), "backup.key")
	wantCopies := func(n int) {
		t.Helper()
		files, err := os.ReadDir(dir)
		testkit.NoError(t, err)
		testkit.Equal(t, "copies and manifests", len(files), 2*n)
	}
	writeFile(t, identity, r.identity.String())
	r.remote("backup", dir+"/missing/").want(t, 4, "destination folder")
	r.remote("backup", identity).want(t, 3, "exists")
	r.remote("backup", "latest").want(t, 2, "download latest")
	r.remote("backup", dir, "--redact").want(t, 3, "relay's machine")
	r.remote("backup", dir, "--identity", identity+".missing").want(t, 2, "backup.key.missing")
	r.remote("backup", dir, "--token-file", r.readToken, "-q").want(t, 3, "read-only")
	r.remote("backup", dir, "--dry-run").want(t, 0, "then download it")
	r.remote("backups").want(t, 0, "no backups yet")

	r.push()
	m := decode[backup.Manifest](t, r.remote("backup", dir, "--json"))
	testkit.Equal(t, "items", m.Items, 1)
	r.run("verify", m.File).want(t, 0, "as the manifest says")
	r.remote("backup", dir+"/named.age").want(t, 0, "add --identity")
	for _, run := range []func(...string) commandResult{r.remote, r.run} {
		run("backup", dir, "--identity", identity).want(t, 0, "verified in full")
		testkit.Equal(t, "a quiet backup", run("backup", dir, "--quiet", "--json"), commandResult{})
	}
	wantCopies(6)

	wrongBytes := func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		_, _ = w.Write(make([]byte, relayResponse(q, next).Body.Len()))
	}
	r.remote("backup", dir, "--url", r.proxy(wrongBytes)).want(t, 5, "does not match")
	r.remote("backup", dir, "--url", r.proxy(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.Header().Set("Content-Length", "100")
		_, _ = io.WriteString(w, "short")
	})).want(t, 1, "did not finish")
	wantCopies(6)

	prune := sync.OnceFunc(func() { r.run("backup") })
	r.remote("backup", dir, "--url", r.proxy(func(w http.ResponseWriter, q *http.Request, next http.Handler) {
		prune()
		next.ServeHTTP(w, q)
	})).want(t, 0, "this copy")
	writeFile(t, identity, newIdentity(t).String())
	r.remote("backup", dir, "--identity", identity).want(t, 5, "the copy was kept")
	r.denyBucket()
	r.remote("backup", dir, "--quiet").want(t, 1, "not off-site")
	wantCopies(9)
}

func TestLatestEverywhere(t *testing.T) {
	r := newFetchRelay(t)
	noCredentials := func(args ...string) commandResult {
		return runProgram(t, []string{"MBX_RELAY_DIR=" + r.dir}, append([]string{"relay"}, args...)...)
	}
	r.remote("drill", "latest").want(t, 4, "no verified backup")
	older, _ := r.backup()
	newest, _ := r.backup()
	for _, run := range []func(...string) commandResult{r.run, r.remote} {
		run("verify", "latest").want(t, 0, newest.File)
		run("admin", "backups", "download", "latest", t.TempDir()).want(t, 0, newest.File)
		testkit.Equal(t, "a quiet drill", run("drill", "latest", "-q"), commandResult{})
	}
	for _, job := range []string{admin.JobVerify, admin.JobDrillFile} {
		q := jobs.Request{Job: job, By: "test", Args: []byte(`{"file":"latest"}`)}
		plan, err := api.At(r.dir).PlanJob(t.Context(), q)
		testkit.NoError(t, err)
		wantSubstrings(t, plan.Effect, newest.File)
		run, err := connect.FollowJob(t.Context(), cmdutil.Streams{}, api.At(r.dir), q)
		testkit.NoError(t, err)
		wantSubstrings(t, run.Detail, filepath.Base(newest.File))
	}
	runProgram(t, nil, "__complete", "relay", "restore", "la").want(t, 0, "latest")

	writeFile(t, newest.File, strings.Repeat("x", int(newest.Bytes)))
	failed := r.remote("drill", "latest", "--quiet")
	failed.want(t, 5, "FAIL")
	testkit.Equal(t, "a passed check is shown", strings.Contains(failed.out, "\nok "), false)
	noCredentials("drill", "latest").want(t, 0, newest.Offsite)
	testkit.NoError(t, os.Remove(newest.File))
	testkit.NoError(t, os.Remove(newest.File+".json"))
	noCredentials("verify", filepath.Base(newest.Offsite)).want(t, 0, newest.Offsite)
	r.remote("verify", filepath.Base(newest.Offsite)).want(t, 0, newest.Offsite)

	r.Stop()
	noCredentials("verify", "latest").want(t, 4, "set MBX_BACKUP_URL")
	r.run("restore", "latest", "--dry-run").want(t, 0, newest.Offsite)
	named := filepath.Join(filepath.Dir(older.File), "latest")
	writeFile(t, named, readFile(t, older.File))
	r.run("verify", "latest").want(t, 0, named)

	testkit.NoError(t, os.RemoveAll(r.dir))
	r.runWith([]string{"MBX_RELAY_KEY="}, "verify", "latest").want(t, 0, newest.Offsite)
	r.run("verify", filepath.Base(older.Offsite)).want(t, 0, older.Offsite)
	r.run("restore", "latest").want(t, 0, newest.Offsite)
	r.backup()
	r.denyBucket()
	r.run("restore", "latest").want(t, 1, "cannot tell which backup is the latest")
}
