package e2e

import (
	"encoding/json"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// databaseRelay runs the program on one database, and fails if any output shows its URL.
type databaseRelay struct {
	t        *testing.T
	url, key string
}

func newDatabaseRelay(t *testing.T, url string) databaseRelay {
	return databaseRelay{t, url, runProgram(t, nil, "relay", "keygen").out}
}

func (d databaseRelay) env(more ...string) []string {
	return append([]string{"MBX_RELAY_DATABASE_URL=" + d.url, "MBX_RELAY_KEY=" + d.key}, more...)
}

func (d databaseRelay) wantNoURL(text string) {
	d.t.Helper()
	u, _ := url.Parse(d.url)
	password, _ := u.User.Password()
	for _, secret := range []string{password, u.User.Username(), "postgres://"} {
		if strings.Contains(text, secret) {
			d.t.Errorf("the output shows %q:\n%s", secret, text)
		}
	}
}

// start starts a replica, without waiting for it to serve.
func (d databaseRelay) start(dir string, env ...string) *process {
	p := start(d.t, dir, d.env(env...)...)
	d.t.Cleanup(func() { d.wantNoURL(p.stdout.String() + p.Output.String()) })
	return p
}

func (d databaseRelay) serve(dir string, env ...string) *process {
	return d.start(dir, env...).awaitServing()
}

// run runs a command with dir as the store's folder.
func (d databaseRelay) run(dir string, args ...string) commandResult {
	d.t.Helper()
	r := runProgram(d.t, d.env("MBX_RELAY_DIR="+dir), args...)
	d.wantNoURL(r.out + r.errw)
	return r
}

// self returns the name of the replica that a command in dir reaches, or "".
func (d databaseRelay) self(dir string) string {
	var list []admin.Replica
	_ = json.Unmarshal([]byte(d.run(dir, "relay", "admin", "replicas", "--json").out), &list)
	if i := slices.IndexFunc(list, func(r admin.Replica) bool { return r.Self }); i >= 0 {
		return list[i].Name
	}
	return ""
}

func TestPostgresReplicasShareAFolder(t *testing.T) {
	t.Parallel()
	d, dir := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir()
	one := d.serve(dir, "RAILWAY_REPLICA_ID=one")
	two := d.serve(dir)
	name := strings.TrimPrefix(two.url, "http://127.0.0.1")
	if !strings.Contains(one.stdout.String(), "store        PostgreSQL, replica one\n") || !strings.Contains(two.stdout.String(), name+"\nepoch") || one.epoch != two.epoch {
		t.Errorf("got\n%s%swant each replica's name and one epoch", one.stdout.String(), two.stdout.String())
	}
	one.WaitForText("set MBX_BACKUP_URL", 1)
	for _, file := range []string{"relay.db", "relay.lock", "relay.key"} {
		if _, err := os.Stat(filepath.Join(dir, file)); err == nil {
			t.Errorf("%s was created", file)
		}
	}
	d.run(dir, "relay", "config", "reload").want(t, 0, "only the replica one was reloaded")
	runProgram(t, nil, "relay", "status", "--store-dir", dir).want(t, 0, "2 replicas") // needs no URL

	// A command for another database must not use the first database's socket in this folder.
	other := newDatabaseRelay(t, pgtest.URL(t))
	other.serve(dir, "RAILWAY_REPLICA_ID=other")
	other.run(dir, "relay", "status").want(t, 0, "1 replica")
	other.run(dir, "relay", "admin", "replicas").want(t, 0, "other")
}

func TestPostgresReplicaTakesOverTheSocket(t *testing.T) {
	t.Parallel()
	d, dir := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir()
	one := d.serve(dir, "RAILWAY_REPLICA_ID=one")
	two := d.serve(dir, "RAILWAY_REPLICA_ID=two")
	if got := d.self(dir); got != "one" {
		t.Errorf("got %q; want the first replica on the socket", got)
	}
	one.Kill()
	testkit.WaitUntil(t, "the second replica has the socket", func() bool { return d.self(dir) == "two" })
	two.Stop()
	if _, err := os.Lstat(filepath.Join(dir, "admin.sock")); err == nil {
		t.Error("the socket is left after a clean stop")
	}
}

func TestPostgresCommandsWithoutASocket(t *testing.T) {
	t.Parallel()
	d, away := newDatabaseRelay(t, pgtest.URL(t)), filepath.Join(t.TempDir(), "absent")
	d.run(away, "relay", "status").want(t, 5, "no replica is running")
	d.run(away, "relay", "admin", "queues").want(t, 4, "there is no store")
	p := d.serve(t.TempDir(), "RAILWAY_REPLICA_ID=far")
	from, to := newClient("from"), newClient("to")
	from.enrol(t, p.url)
	to.enrol(t, p.url)
	if _, err := from.push(p.url, relayKey(t, p.url), from.item(to)); err != nil {
		t.Fatal(err)
	}
	testkit.WaitUntil(t, "a leader", func() bool { return strings.Contains(d.run(away, "relay", "status").out, "leader far") })
	for command, want := range map[string]string{
		"status":         "free space is unknown",
		"status --json":  `"running": true`,
		"config show":    "********",
		"config check":   "the settings are valid",
		"admin overview": "1 replica, leader far",
		"admin --once":   "agentmbx relay · PostgreSQL",
		"admin queues":   "to",
	} {
		d.run(away, append([]string{"relay"}, strings.Fields(command)...)...).want(t, 0, want)
	}
	if r := d.run(away, "relay", "admin", "jobs"); r.code != 0 || strings.Contains(r.out, "relay not running") {
		t.Errorf("jobs: got %+v; want the next runs", r)
	}
	d.run(away, "relay", "config", "reload").want(t, 4, "a reload applies to one replica")
	d.run(away, "relay", "admin", "jobs", "run", "sweep").want(t, 3, "on a replica's machine")
	d.run(away, "relay", "rotate-epoch", "--reason", "a snapshot").want(t, 0, "epoch ")
	d.run(away, "relay", "log").want(t, 0, "a snapshot")
	if pg, _, err := to.pull(p.url, 0, ""); err != nil || pg.Epoch == p.epoch || len(pg.Items) != 1 {
		t.Errorf("pull: got %+v, %v; want the item under a new epoch", pg, err)
	}
	if _, err := os.Stat(away); err == nil {
		t.Error("the commands created the store's folder")
	}
	d.run(away, "relay", "admin", "backups", "run").want(t, 0, filepath.Join(away, "backups"))
	p.Stop()
	d.run(away, "relay", "status").want(t, 5, "no replica is running")
}

func TestPostgresScreensWithoutASocket(t *testing.T) {
	t.Parallel()
	d := newDatabaseRelay(t, pgtest.URL(t))
	d.serve(t.TempDir(), "RAILWAY_REPLICA_ID=far")
	screen := newTmux(t, 100, 30, d.env(), testkit.Program(t), "relay", "admin", "--store-dir", t.TempDir())
	screen.awaitText("Recovery", "1 replica")
	screen.keys("o")
	screen.awaitText("on PostgreSQL")
	screen.keys(":", "replicas", "Enter")
	screen.awaitText("ROLE", "far", "leader")
	screen.keys("C-c")
	screen.awaitText("ended with 0")
}

func TestPostgresStartIsRefused(t *testing.T) {
	t.Parallel()
	d, dir := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir()
	d.serve(dir)
	serve := []string{"relay", "serve", "--port", "0"}

	otherKey := newDatabaseRelay(t, d.url)
	otherKey.run(dir, serve...).want(t, 3, "another relay key")
	otherKey.run(dir, "relay", "config", "check").want(t, 2, "the database belongs to the relay key")

	noKey := d
	noKey.key = ""
	noKey.run(dir, serve...).want(t, 2, "requires MBX_RELAY_KEY")
	noKey.run(t.TempDir(), "relay", "admin", "replicas").want(t, 0, "NAME")

	badPassword := d
	badPassword.url = strings.Replace(d.url, postgrestest.OwnerPassword, "mistyped-password", 1)
	badPassword.run(dir, serve...).want(t, 3, "password")
	badPassword.run(dir, "relay", "status").want(t, 3, "password")
	held := badPassword.start(dir, "RAILWAY_SERVICE_NAME=relay", "MBX_LOG_FORMAT=text", "MBX_RELAY_BIND=127.0.0.1")
	if status, why := readiness(t, held.awaitHold()); status != 503 || !strings.Contains(why[0], "credentials") {
		t.Errorf("on Railway: got %d, %q; want 503 and the reason", status, why)
	}
}

func TestPostgresEmptyDatabaseIsRefused(t *testing.T) {
	t.Parallel()
	d, dir := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir()
	serve(t, dir, "MBX_RELAY_KEY="+d.key).Kill()
	d.run(dir, "relay", "serve", "--port", "0").want(t, 3, "relay migrate")
	runProgram(t, d.env("RAILWAY_SERVICE_NAME=relay", "TMPDIR="+t.TempDir()), "relay", "serve", "--port", "0", "--bind", "127.0.0.1").want(t, 3, "MBX_RELAY_INIT")
}

func TestPostgresConcurrentStartsRestoreOnce(t *testing.T) {
	t.Parallel()
	d, old, dir := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir(), t.TempDir()
	newClient("studio").enrol(t, serve(t, old, "MBX_RELAY_KEY="+d.key).url)
	file := filepath.Join(t.TempDir(), "relay.backup")
	runProgram(t, nil, "relay", "backup", file, "--store-dir", old).want(t, 0, "")
	one := d.start(dir, "MBX_RELAY_RESTORE_FROM="+file)
	two := d.start(dir, "MBX_RELAY_RESTORE_FROM="+file)
	one.awaitServing()
	two.awaitServing()
	if log := d.run(dir, "relay", "log", "--op", "restore").out; one.epoch != two.epoch || strings.Count(log, "\n") != 1 {
		t.Errorf("got epochs %s and %s, and\n%swant one epoch and one restore", one.epoch, two.epoch, log)
	}
	d.run(dir, "relay", "admin", "enrolments").want(t, 0, "studio")
}

// whenJobIsIdle repeats a command that starts a job while a scheduled run makes the relay refuse it.
func whenJobIsIdle(t *testing.T, run func() commandResult) (got commandResult) {
	t.Helper()
	testkit.WaitUntil(t, "the job's scheduled run has ended", func() bool {
		got = run()
		return got.code != cmdutil.CodeRefused || !strings.Contains(got.errw, store.ErrRunning.Error())
	})
	return got
}

// Consecutive requests go to different replicas, as they do behind a load balancer.
func TestPostgresAdminAPIThroughAnyReplica(t *testing.T) {
	t.Parallel()
	d := newDatabaseRelay(t, pgtest.URL(t))
	token, hash := newToken(t)
	var backends []*url.URL
	for _, name := range []string{"one", "two"} {
		p := d.serve(t.TempDir(), "MBX_ADMIN_LISTEN=127.0.0.1:0", "MBX_ADMIN_TOKEN_SHA256="+hash)
		newClient(name).enrol(t, p.url)
		at, err := url.Parse(regexp.MustCompile(`desk +(\S+)`).FindStringSubmatch(p.stdout.String())[1])
		if err != nil {
			t.Fatal(err)
		}
		backends = append(backends, at)
	}
	var requests atomic.Int64
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(backends[requests.Add(1)%2]) }})
	defer proxy.Close()
	run := func(args ...string) commandResult {
		return runProgram(t, []string{"MBX_ADMIN_URL=" + proxy.URL, "MBX_ADMIN_TOKEN_FILE=" + token}, append([]string{"relay", "admin"}, args...)...)
	}
	run("backups", "run", "--json").want(t, 0, `"verified": true`)
	whenJobIsIdle(t, func() commandResult { return run("jobs", "run", "sweep") }).want(t, 0, "ok")
	run("replicas").want(t, 0, "follower")
	var first struct{ Next string }
	if err := json.Unmarshal([]byte(run("enrolments", "--limit", "1", "--json").out), &first); err != nil || first.Next == "" {
		t.Fatalf("got %+v, %v; want a cursor", first, err)
	}
	run("enrolments", "--after", first.Next).want(t, 0, "two")
	run("tokens", "create", "oncall", "--backups", "--expires", "10d", "--out", token+".named").want(t, 0, "")
	run("backups", "run", "--token-file", token+".named").want(t, 0, "verified")
	for _, replica := range backends {
		run("conditions", "--url", replica.String()).want(t, 0, "admin-token-expiring")
	}
	for _, code := range []int{0, 3} { // before and after its revocation
		for _, replica := range backends {
			run("queues", "--url", replica.String(), "--token-file", token+".named").want(t, code, "")
		}
		run("tokens", "revoke", "oncall", "--yes").want(t, 0, "revoked")
	}
}

func TestPostgresLogFollowSurvivesAnOutage(t *testing.T) {
	t.Parallel()
	server, d := ownDatabaseServer(t)
	d.serve(t.TempDir())
	follow := launch(t, plainProgram(t, d.env(), "relay", "admin", "log", "--follow", "--store-dir", t.TempDir()))
	t.Cleanup(func() {
		follow.Kill()
		d.wantNoURL(follow.Output.String())
	})
	d.run(t.TempDir(), "relay", "rotate-epoch", "--reason", "before the outage").want(t, 0, "epoch")
	follow.WaitForText("before the outage", 1)
	server.Stop(t)
	follow.WaitForText("waiting: the database is unavailable", 1)
	server.Resume(t)
	d.run(t.TempDir(), "relay", "rotate-epoch", "--reason", "after the outage").want(t, 0, "epoch")
	follow.WaitForText("after the outage", 1)
}

// ownDatabaseServer starts a server that the test may stop.
func ownDatabaseServer(t *testing.T) (*postgrestest.Server, databaseRelay) {
	server := postgrestest.Start(t)
	_, url, err := server.OwnedDatabase(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return server, newDatabaseRelay(t, url)
}

func TestPostgresStartWaitsForTheDatabase(t *testing.T) {
	t.Parallel()
	server, d := ownDatabaseServer(t)
	server.Stop(t)
	dir := t.TempDir()
	p := d.start(dir)
	status, why := readiness(t, p.awaitHold())
	d.wantNoURL(why[0])
	if status != 503 || !strings.HasPrefix(why[0], "the database is unavailable") {
		t.Errorf("got %d, %q; want 503 and the reason", status, why)
	}
	d.run(dir, "relay", "status").want(t, 5, "the database is unavailable")
	server.Resume(t)
	p.awaitServing()
	d.run(dir, "relay", "status").want(t, 0, "1 replica")
}

// A replica needs no volume, and not even a writable store folder.
func TestPostgresOnRailway(t *testing.T) {
	t.Parallel()
	d, temp := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir()
	dir := filepath.Join(t.TempDir(), "link") // even root cannot create a folder at a dangling link
	if err := os.Symlink(filepath.Join(temp, "absent/folder"), dir); err != nil {
		t.Fatal(err)
	}
	railway := []string{"RAILWAY_SERVICE_NAME=relay", "MBX_LOG_FORMAT=text", "MBX_RELAY_BIND=127.0.0.1", "MBX_RELAY_INIT=1", chosenOpen, "TMPDIR=" + temp}
	p := d.serve(dir, railway...)
	p.WaitForText("using a temporary one", 1)
	r := runProgram(t, d.env(append(railway, "PORT="+strings.TrimPrefix(p.url, "http://127.0.0.1:"))...), "railway", "check")
	d.wantNoURL(r.out)
	for _, want := range []string{"none is needed", "MBX_RELAY_KEY matches the store", "1 live replica", "there is no bucket", "/readyz returns 200"} {
		r.want(t, 5, want) // only the loopback address fails the check
	}
	p.Stop()
	if left, _ := os.ReadDir(temp); len(left) > 0 {
		t.Errorf("got %v; want the temporary folder removed", left)
	}
}
