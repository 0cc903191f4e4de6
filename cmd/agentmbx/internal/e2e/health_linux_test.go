package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// healthFault is a fault that a real relay must notice, report and recover from.
type healthFault struct {
	name      string
	condition string
	cause     string        // a regular expression
	alert     string        // a regular expression, if the alert does not have the cause
	delay     time.Duration // added to noticeWithin
	// losesStore means that the repair replaces the store, with the record of the condition.
	losesStore bool
	muted      bool // the fault turns alerts off
	// inject starts the relay and causes the fault.
	inject func(r *watchedRelay) (repair func())
}

var healthFaults = []healthFault{
	{name: "EIO on writes", condition: "store-failing", cause: "I/O error", inject: func(r *watchedRelay) func() {
		r.serveHosts()
		repair := r.failCalls(filepath.Join(r.dir, "relay.db-wal"), "write,pwrite64,pwritev,writev", "EIO")
		r.wantPushToFail()
		return repair
	}},
	{name: "full disk", condition: "store-full", cause: "new mail is refused", alert: "store-full", inject: func(r *watchedRelay) func() {
		volume := testkit.SmallVolume(r.t, 32)
		r.dir = filepath.Join(volume, "store")
		r.serveHosts()
		clitest.FillVolume(r.t, filepath.Join(volume, "stuffing"))
		r.wantPushToFail()
		return func() { testkit.NoError(r.t, os.Remove(filepath.Join(volume, "stuffing"))) }
	}},
	{name: "a volume that will be too small", condition: "store-will-not-fit", cause: "needs a size of", delay: time.Minute, inject: outgrowVolume},
	{name: "a sweep that falls behind", condition: "sweep-behind", cause: "grew by 90000 rows", inject: fallBehind},
	{name: "mail that nobody collects", condition: "mail-expiring", cause: "waits for beta", inject: leaveMailUncollected},
	{name: "a watched host that has stopped", condition: "host-away", cause: "offline: beta", delay: settleTime + time.Minute, inject: stopWatchedHost},
	{name: "a rekey that no host confirms", condition: "key-refused", cause: "no host has collected mail", delay: settleTime, inject: rekeyWithoutHosts},
	{name: "a laptop that no longer downloads", condition: "downloads-stopped", cause: "the last was at", inject: stopDownloading},
	{name: "deleted store", condition: "store-failing", cause: "moved or deleted", losesStore: true, inject: func(r *watchedRelay) func() {
		r.serveHosts()
		r.run("backup").want(r.t, 0, "")
		testkit.NoError(r.t, os.Remove(filepath.Join(r.dir, "relay.db")))
		return func() {
			r.Kill()
			backups, err := filepath.Glob(filepath.Join(r.dir, "backups", "*.db"))
			testkit.NoError(r.t, err)
			r.run("restore", backups[0], "--force").want(r.t, 0, "")
			r.serve()
		}
	}},
	{name: "no file descriptors", condition: "no-file-descriptors", cause: "too many open files", inject: func(r *watchedRelay) func() {
		r.serveHosts()
		pid := r.Cmd.Process.Pid
		var usual unix.Rlimit
		testkit.NoError(r.t, unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &usual))
		testkit.NoError(r.t, unix.Prlimit(pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 24, Max: usual.Max}, nil)) // fewer than it has open
		return func() { testkit.NoError(r.t, unix.Prlimit(pid, unix.RLIMIT_NOFILE, &usual, nil)) }
	}},
	{name: "misspelt bucket", condition: "setting-misspelt", cause: "did you mean MBX_BACKUP_URL", inject: func(r *watchedRelay) func() {
		r.serveHosts()
		r.restart("MBX_BACKUPS_URL=" + bucketURL)
		return func() { r.restart() }
	}},
	{name: "blocked log", condition: "log-blocked", cause: "stopped reading", inject: blockLog},
	{name: "hung listener", condition: "listener-failing", cause: "timed out", inject: func(r *watchedRelay) func() {
		r.env = append(r.env, "GODEBUG=multipathtcp=0") // such sockets take no filter
		r.serveHosts()
		return r.dropConnections()
	}},
	{name: "refused bucket", condition: "bucket-failing", cause: "AccessDenied|denied", alert: "offsite-failed", delay: time.Minute, inject: func(r *watchedRelay) func() {
		bucket := r.useBucket()
		r.serveHosts()
		bucket.SetFault(reject)
		return func() { bucket.SetFault(nil) }
	}},
	{name: "refused uploads of mail", condition: "bucket-mail-failing", cause: "AccessDenied|denied", alert: "waiting mail is not being copied", inject: refuseMailUploads},
	{name: "refused deletes", condition: "bucket-mail-undeleted", cause: "AccessDenied|denied", alert: "mail cannot be removed", inject: refuseDeletes},
	{name: "snapshot without the age identity", condition: "bucket-mail-kept", cause: "no age identity", inject: goBackWithoutIdentity},
	{name: "dead alert channel", condition: "alert-channel-failing", cause: "dead.*connection refused", inject: func(r *watchedRelay) func() {
		address := "127.0.0.1:" + quietPort(r.t)
		r.channels += fmt.Sprintf(`,"dead":{"type":"webhook","url":"http://%s/"}`, address)
		r.serveHosts()
		r.run("rotate-epoch").want(r.t, 0, "") // any alert
		return func() {
			l, err := net.Listen("tcp", address)
			testkit.NoError(r.t, err)
			r.t.Cleanup(func() { l.Close() })
			go func() { _ = http.Serve(l, &webhook{status: http.StatusOK}) }() // ends when l is closed
			r.run("admin", "deliveries", "test", "dead").want(r.t, 0, "")
		}
	}},
	{name: "unusable issuer", condition: "issuer-unusable", cause: "connection refused", inject: func(r *watchedRelay) func() {
		h := &hosted{t: r.t, ttl: sessionLife.String(), accounts: r.t.TempDir(), relayURL: "http://127.0.0.1:" + r.port, basePort: quietPort(r.t)}
		r.serve("MBX_RELAY_AUTHORITY=jwks", "MBX_RELAY_PUBLIC_URL="+h.relayURL, "MBX_RELAY_ISSUER=http://127.0.0.1:"+h.basePort)
		return h.startIssuer
	}},
	{name: "issuer without keys", condition: "issuer-no-keys", cause: "no usable signing key", inject: func(r *watchedRelay) func() {
		key := jwkstest.NewKey("EdDSA", "last")
		issuer := jwkstest.NewIssuer(r.t, key)
		r.serve("MBX_RELAY_AUTHORITY=jwks", "MBX_RELAY_PUBLIC_URL=http://127.0.0.1:"+r.port, "MBX_RELAY_ISSUER="+issuer.URL)
		issuer.Serve(jwkstest.Text("application/json", []byte(`{"keys":[]}`)))
		return func() { issuer.Publish(key) }
	}},
	{name: "changed database password", condition: "database-login", cause: "password", inject: func(r *watchedRelay) func() {
		server, name := r.useDatabase()
		r.serveHosts()
		server.Exec(r.t, server.AdminDSN(name), "ALTER ROLE "+name+" PASSWORD 'another'")
		return func() {
			server.Exec(r.t, server.AdminDSN(name), "ALTER ROLE "+name+" PASSWORD '"+postgrestest.OwnerPassword+"'")
		}
	}},
	{name: "changed database password and lost connections", condition: "store-failing", cause: "password", inject: func(r *watchedRelay) func() {
		server, name := r.useDatabase()
		r.serveHosts()
		server.Exec(r.t, server.AdminDSN(name), "ALTER ROLE "+name+" PASSWORD 'another'")
		server.Exec(r.t, server.AdminDSN(name), "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '"+name+"'")
		return func() {
			server.Exec(r.t, server.AdminDSN(name), "ALTER ROLE "+name+" PASSWORD '"+postgrestest.OwnerPassword+"'")
		}
	}},
	{name: "mismatched replica", condition: "replica-mismatch", cause: "MBX_RELAY_RETENTION_DAYS.*14.* but .*3", inject: func(r *watchedRelay) func() {
		r.useDatabase()
		r.useBucket()
		r.serveHosts()
		peer := r.peer()
		peer.serve("MBX_RELAY_RETENTION_DAYS=3")
		return func() { peer.Stop(); peer.serve() }
	}},
	{name: "replicas without a bucket", condition: "replicas-without-bucket", cause: "no bucket", inject: func(r *watchedRelay) func() {
		r.useDatabase()
		r.serveHosts()
		peer := r.peer()
		peer.serve()
		return func() { peer.Stop() }
	}},
	{name: "unknown error on a peer", condition: "request-failing", cause: "POST /v2/relay/items.*ZZ999", inject: failPushesOnPeer("ZZ999")},
	{name: "I/O error in one table", condition: "request-failing", cause: "POST /v2/relay/items.*unavailable", inject: failPushesOnPeer("58030")},
	{name: "unreadable bucket after a rollback", condition: "bucket-ahead", cause: "hosts are refused", inject: refuseAllHosts},
	{name: "dead proxy", condition: "public-url-failing", cause: "connection refused", inject: func(r *watchedRelay) func() {
		proxy := r.serveBehindProxy()
		proxy.close()
		return proxy.open
	}},
	{name: "public URL of another relay", condition: "public-url-failing", cause: "another relay", inject: func(r *watchedRelay) func() {
		r.useDatabase()
		proxy, other := r.serveBehindProxy(), newWatchedRelay(r.t)
		other.serve()
		proxy.leadTo("127.0.0.1:" + other.port)
		return func() { proxy.leadTo("127.0.0.1:" + r.port) }
	}},
	{name: "proxy that does not return after a restart", condition: "public-url-failing", cause: "connection refused", delay: time.Minute, inject: func(r *watchedRelay) func() {
		proxy := r.serveBehindProxy()
		r.Stop()
		proxy.close()
		r.serve()
		return proxy.open
	}},
	{name: "proxy that does not return after a restore", condition: "public-url-failing", cause: "connection refused", delay: time.Minute, inject: func(r *watchedRelay) func() {
		proxy, file := r.serveBehindProxy(), filepath.Join(r.t.TempDir(), "copy.db")
		r.run("backup", file).want(r.t, 0, "")
		r.Stop()
		proxy.close()
		r.run("restore", file).want(r.t, 0, "")
		r.serve()
		return proxy.open
	}},
	{name: "unknown heartbeat check", condition: "heartbeat-url-failing", cause: "no such check", delay: time.Minute, inject: func(r *watchedRelay) func() {
		r.serveHosts()
		r.heartbeats.respondWith("OK (not found)")
		return func() { r.heartbeats.respondWith("OK") }
	}},
	{name: "lost bucket setting", condition: "bucket-unset", cause: "has used a bucket", inject: restartWith("MBX_BACKUP_URL=")},
	{name: "read-only mode left on", condition: "bucket-read-only", cause: "left on", muted: true, inject: func(r *watchedRelay) func() {
		repair := restartWith("MBX_BACKUP_READ_ONLY=true")(r)
		testkit.NoError(r.t, r.push())
		return repair
	}},
	{name: "missing age identity", condition: "backup-identity-missing", cause: "identity is missing", inject: func(r *watchedRelay) func() {
		r.useBucket()
		r.serveBackedUp()
		r.restart("MBX_RELAY_RESTORE_IF_EMPTY=true")
		return func() { r.restart() }
	}},
	{name: "an unusable age identity", condition: "backup-recipient", cause: "the age identity is unusable", inject: func(r *watchedRelay) func() {
		r.serveHosts()
		r.restart("MBX_BACKUP_AGE_IDENTITY_FILE=" + r.t.TempDir())
		return func() { r.restart() }
	}},
	{name: "an age in m", condition: "age-ambiguous", cause: "write 3min or 3mo", inject: restartWith("MBX_RELAY_FORGET_AFTER=3m")},
	{name: "replaced age identity", condition: "backup-recipient-changed", cause: "may decrypt no backup", alert: "backup-failed", inject: func(r *watchedRelay) func() {
		bucket := r.useRecovery()
		r.serveBackedUp()
		bucket.SetFault(func(w http.ResponseWriter, request *http.Request, next http.Handler) {
			if request.Method != http.MethodGet && strings.HasSuffix(request.URL.Path, ".db.age") {
				reject(w, request, next)
			} else {
				next.ServeHTTP(w, request)
			}
		})
		r.env = append(r.env, "MBX_BACKUP_AGE_IDENTITY="+newIdentity(r.t).String())
		r.restart()
		return func() {
			bucket.SetFault(nil)
			r.run("backup").want(r.t, 0, "")
		}
	}},
}

// restartWith restarts a relay that could recover itself, with changes to its settings.
func restartWith(env ...string) func(*watchedRelay) (repair func()) {
	return func(r *watchedRelay) func() {
		r.useRecovery()
		r.serveBackedUp()
		r.restart(env...)
		return func() { r.restart() }
	}
}

// serveBehindProxy starts the relay, and waits until it has recorded that its public URL works.
func (r *watchedRelay) serveBehindProxy() *gate {
	proxy := r.useProxy()
	r.serveHosts()
	r.awaitUntil(time.Now().Add(noticeWithin), "a second probe follows the first", func() bool { return proxy.connections.Load() > 1 })
	return proxy
}

// refuseAllHosts starts a relay that must merge a bucket which it cannot read. The repair is
// the documented one for a bucket that does not come back.
func refuseAllHosts(r *watchedRelay) (repair func()) {
	bucket := r.useRecovery()
	r.serveBackedUp()
	r.Stop()
	r.run("rotate-epoch").want(r.t, 0, "")
	bucket.SetFault(reject)
	r.serve()
	r.wantPushToFail()
	wantReadyz := func(want int) {
		status, _, err := tryGet(r.url + "/readyz")
		testkit.NoError(r.t, err)
		testkit.Equal(r.t, "the status of /readyz", status, want)
	}
	wantReadyz(http.StatusServiceUnavailable)
	return func() {
		r.env = append(r.env, "MBX_BACKUP_URL=")
		r.restart()
		wantReadyz(http.StatusOK)
		testkit.NoError(r.t, r.push())
		r.run("admin", "conditions", "acknowledge", "bucket-unset", "--yes").want(r.t, 0, "")
	}
}

// failPushesOnPeer makes the database refuse new items with an SQLSTATE code. The probe's own
// write still works, and only a second replica sees the error.
func failPushesOnPeer(code string) func(*watchedRelay) (repair func()) {
	return func(r *watchedRelay) func() {
		server, name := r.useDatabase()
		r.useBucket()
		r.serveHosts()
		peer := r.peer()
		peer.serve()
		server.Exec(r.t, server.AdminDSN(name), `CREATE FUNCTION gremlin() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE SQLSTATE ''`+code+`''; END';
			CREATE TRIGGER gremlin BEFORE INSERT ON agentmbx_relay.items EXECUTE FUNCTION gremlin()`)
		// A host tries again. The first push may share its transaction with a check of the store.
		for range 3 {
			peer.wantPushToFail()
			time.Sleep(3 * time.Second)
		}
		return func() {
			server.Exec(r.t, server.AdminDSN(name), "DROP FUNCTION gremlin CASCADE")
			testkit.NoError(r.t, peer.push())
		}
	}
}

// blockLog starts the relay with a log pipe that is full and that nobody reads. Backups and
// revocations must finish anyway.
func blockLog(r *watchedRelay) (repair func()) {
	reader, writer, err := os.Pipe()
	testkit.NoError(r.t, err)
	r.t.Cleanup(func() { reader.Close(); writer.Close() })
	fd := int(writer.Fd())
	testkit.NoError(r.t, syscall.SetNonblock(fd, true))
	for filler := make([]byte, 64<<10); err == nil; {
		_, err = syscall.Write(fd, filler)
	}
	if !errors.Is(err, syscall.EAGAIN) {
		r.t.Fatalf("fill the pipe: got %v; want EAGAIN", err)
	}
	testkit.NoError(r.t, syscall.SetNonblock(fd, false))
	cmd := r.serveCommand()
	cmd.Stdout, cmd.Stderr = writer, writer
	r.process = launch(r.t, cmd)
	r.url = "http://127.0.0.1:" + r.port
	testkit.WaitUntil(r.t, "it serves", func() bool { return r.alpha.enrolAt(r.url) == nil })
	r.run("backup").want(r.t, 0, "")
	r.run("admin", "enrolments", "revoke", "alpha", "--reason", "stolen", "--yes").want(r.t, 0, "")
	return func() {
		go func() { _, _ = io.Copy(io.Discard, reader) }() // ends when the pipe is closed
	}
}

// TestHealthMeansWorking runs on the real clock. Its cases mostly wait, so they all run at once.
//
//test:realclock gate
func TestHealthMeansWorking(t *testing.T) {
	if testing.Short() {
		t.Skip("waits seven minutes for real timers, so only the full run includes it")
	}
	t.Parallel()
	testkit.Program(t)
	var cases sync.WaitGroup
	defer cases.Wait()
	for _, fault := range healthFaults {
		cases.Go(func() { t.Run(fault.name, fault.test) })
	}
	for _, event := range ordinaryEvents {
		cases.Go(func() { t.Run(event.name, event.test) })
	}
	cases.Go(func() { t.Run("an idle bucket", testIdleRelayListsRarely) })
	cases.Go(func() { t.Run("a rehearsal", testRehearsalIsSilent) })
	cases.Go(func() { t.Run("no false alarms on SQLite", func(t *testing.T) { testNoFalseAlarms(t, false) }) })
	cases.Go(func() { t.Run("no false alarms on PostgreSQL", func(t *testing.T) { testNoFalseAlarms(t, true) }) })
}

func (f healthFault) test(t *testing.T) {
	r := newWatchedRelay(t)
	repair := f.inject(r)
	began := time.Now()
	deadline := began.Add(noticeWithin + f.delay)
	// Wait for the alert first, because a status command could be what makes the relay notice.
	alert := regexp.MustCompile(cmp.Or(f.alert, f.cause))
	r.awaitUntil(deadline, "an alert arrives", func() bool { return f.muted || alert.MatchString(r.alerts.received()) })
	r.awaitUntil(deadline, "status shows the cause", func() bool { return r.hasCondition(f.condition, regexp.MustCompile(f.cause)) })
	t.Logf("noticed after %s", time.Since(began).Round(time.Second))

	repair()
	deadline = time.Now().Add(noticeWithin)
	heartbeats := r.heartbeats.count()
	r.awaitUntil(deadline, "the heartbeat goes on", func() bool { return r.heartbeats.count() > heartbeats })
	r.awaitUntil(deadline, "status exits 0", func() bool { return r.run("status").code == 0 })
	if f.losesStore || f.muted { // nothing may have recorded it before the repair
		return
	}
	r.awaitUntil(deadline, "the relay log has the condition", func() bool { return strings.Contains(r.loggedConditions(), f.condition) })
	r.awaitUntil(deadline, "the alert is resolved", func() bool { return strings.Contains(r.alerts.received(), `"kind":"resolved"`) })
	t.Logf("alerts: %q", r.listAlerts())
}

// testNoFalseAlarms checks that load, bad requests, a reload, a backup and a rolling restart
// raise no condition.
func testNoFalseAlarms(t *testing.T, replicas bool) {
	r := newWatchedRelay(t)
	r.useBucket()
	nodes := []*watchedRelay{r}
	if replicas {
		r.useDatabase()
		nodes = append(nodes, r.peer())
	}
	for _, n := range nodes {
		n.serve()
	}
	r.run("backup").want(t, 0, "")
	for _, n := range nodes {
		n.Stop()
		n.serve("MBX_RELAY_RETENTION_DAYS=20")
	}
	began := time.Now()
	r.alpha.enrol(t, r.url)
	runProgram(t, nil, "bench", "--url", r.url, "--senders", "8", "--duration", "3s").want(t, 0, "")
	sendMalformedRequests(t, r)
	r.run("admin", "enrolments", "show", "nobody").want(t, 4, "")
	r.run("config", "reload").want(t, 0, "")
	r.run("backup").want(t, 0, "")

	// Outlast the time that a deploy may take, and see the probes pass twice.
	r.awaitUntil(began.Add(2*noticeWithin), "the heartbeat URL is called again and again", func() bool {
		return time.Since(began) > 62*time.Second && r.heartbeats.count() >= 4*len(nodes)
	})
	for _, n := range nodes {
		n.run("status").want(t, 0, "")
		if log := n.Output.String(); strings.Contains(log, "level=ERROR") || strings.Contains(log, "WARN msg=\"condition") {
			t.Error("the log has an error or a condition")
		}
	}
	r.wantNoLoggedConditions()
}

func sendMalformedRequests(t *testing.T, r *watchedRelay) {
	for _, route := range []string{"/v1/relay/challenge", "/v1/relay/enrol", "/v2/relay/rotate", "/v2/relay/deny", "/v2/relay/items", "/v2/relay/ack",
		"/v2/relay/senders", "/v2/relay/enc-key", "/v1/relay/messages", "/v1/relay/ack", "/v2/relay/rotations", "/v2/relay/rotations/lookup", "/nowhere"} {
		for _, body := range []any{nil, 7, []int{}, map[string]any{"items": 1, "host": "\x00", "pubkey": "x", "through": -1, "token": []int{}, "sig": 1}} {
			if code, err := r.alpha.call(r.url, http.MethodPost, route, body, nil); err != nil || code >= 500 {
				t.Errorf("%s with %v: got %d, %v; want a refusal", route, body, code, err)
			}
		}
	}
	for _, text := range []string{"\x16\x03\x01", "GET /v2/relay/items?after=%zz HTTP/1.1\r\nHost: x\r\n\r\n", "POST /v1/relay/enrol HTTP/1.1\r\nHost: x\r\nContent-Length: 99\r\n\r\n{"} {
		c, err := net.Dial("tcp", "127.0.0.1:"+r.port)
		testkit.NoError(t, err)
		_, err = io.WriteString(c, text)
		testkit.NoError(t, err)
		testkit.NoError(t, c.Close())
	}
}
