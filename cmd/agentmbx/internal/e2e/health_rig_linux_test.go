package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/relaycmd"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// noticeWithin is how soon the status and an alert must show a fault, unless it has a known delay.
const noticeWithin = 90 * time.Second

// watchedRelay is a relay with an alert channel and a heartbeat URL.
type watchedRelay struct {
	*process
	t          *testing.T
	began      time.Time
	dir, port  string
	env        []string
	key        wire.PublicKey
	alerts     *webhook
	channels   string // the members of the channels object in MBX_ALERTS
	heartbeats *heartbeatService
	// These lead to the alert channel and to the heartbeat service.
	alertGate, heartbeatGate *gate
	alpha, beta              *bareHost
}

func newWatchedRelay(t *testing.T) *watchedRelay {
	key, err := wire.GenerateKey()
	testkit.NoError(t, err)
	r := &watchedRelay{t: t, began: time.Now(), dir: filepath.Join(t.TempDir(), "store"), port: quietPort(t), key: key.Public(),
		alerts: &webhook{status: http.StatusOK}, heartbeats: &heartbeatService{last: time.Now()}, alpha: newClient("alpha"), beta: newClient("beta")}
	r.alertGate, r.heartbeatGate = serveBehindGate(t, r.alerts), serveBehindGate(t, r.heartbeats)
	r.channels = fmt.Sprintf(`"ops":{"type":"webhook","url":"http://%s/alerts"}`, r.alertGate.address)
	r.env = []string{"MBX_RELAY_KEY=" + key.Seed(), "MBX_HEARTBEAT_URL=http://" + r.heartbeatGate.address + "/secret-ping"}
	return r
}

// peer returns another replica with the same settings.
func (r *watchedRelay) peer() *watchedRelay {
	p := *r
	p.dir, p.port = filepath.Join(r.t.TempDir(), "store"), quietPort(r.t)
	return &p
}

// useDatabase returns the server, and the name of both the database and its owner.
func (r *watchedRelay) useDatabase() (server *postgrestest.Server, name string) {
	server = postgrestest.Shared(r.t)
	name, url, err := server.OwnedDatabase(r.t.Context())
	testkit.NoError(r.t, err)
	r.env = append(r.env, "MBX_RELAY_DATABASE_URL="+url)
	return server, name
}

func (r *watchedRelay) useBucket() *s3test.Server {
	bucket, identity := s3test.Start(r.t), newIdentity(r.t)
	r.env = slices.Concat(r.env, bucket.Env(), []string{"MBX_BACKUP_URL=" + bucketURL, "MBX_BACKUP_AGE_RECIPIENT=" + identity.Recipient().String()})
	return bucket
}

// useRecovery is like useBucket, with the settings that let the relay restore itself.
func (r *watchedRelay) useRecovery() *s3test.Server {
	bucket := s3test.Start(r.t)
	r.env = slices.Concat(r.env, bucket.Env(),
		[]string{"MBX_BACKUP_URL=" + bucketURL, "MBX_RELAY_RESTORE_IF_EMPTY=true", "MBX_BACKUP_AGE_IDENTITY=" + newIdentity(r.t).String(), "MBX_BACKUP_COMPRESS=true"})
	return bucket
}

// useProxy gives the relay a public URL that leads through the returned gate.
func (r *watchedRelay) useProxy() *gate {
	g := newGate(r.t, "127.0.0.1:"+r.port)
	r.env = append(r.env, "MBX_RELAY_PUBLIC_URL=http://"+g.address, checkPublicURL+"=true")
	return g
}

// useGatedDatabase is like useDatabase, with a gate before the server.
func (r *watchedRelay) useGatedDatabase() *gate {
	server := postgrestest.Shared(r.t)
	_, url, err := server.OwnedDatabase(r.t.Context())
	testkit.NoError(r.t, err)
	g := newGate(r.t, server.Forward(r.t).Address())
	r.env = append(r.env, "MBX_RELAY_DATABASE_URL="+postgrestest.At(g.address, url))
	return g
}

// restart stops the relay, and starts it with changes to its settings.
func (r *watchedRelay) restart(env ...string) {
	r.t.Helper()
	r.Stop()
	r.serve(env...)
}

// serveBackedUp is like serveHosts, and waits for a backup.
func (r *watchedRelay) serveBackedUp() {
	r.t.Helper()
	r.serveHosts()
	testkit.WaitUntil(r.t, "a backup succeeds", func() bool { return r.run("backup").code == 0 }) // the relay may be taking its first
}

// listAlerts returns the kind and subject of each alert that has arrived, in order. It omits the
// daily summary of unresolved deliveries if that fell due during the test, because no setting
// moves it from 08:00 UTC. An early or a second one is listed.
func (r *watchedRelay) listAlerts() (list []string) {
	const day, summaryAt = 24 * time.Hour, 8 * time.Hour
	summaryDue := r.began.Add(-summaryAt).Truncate(day).Add(day + summaryAt)
	for line := range strings.Lines(r.alerts.received()) {
		var a struct {
			Kind, Subject, Text string
			At                  time.Time
		}
		testkit.NoError(r.t, json.Unmarshal([]byte(line), &a))
		switch {
		case strings.Contains(line, "disk-low"): // the test's own disk may be low
		case a.Kind == "summary" && strings.HasPrefix(a.Text, "unresolved alert deliveries:") && !a.At.Before(summaryDue):
			summaryDue = summaryDue.Add(day)
		default:
			list = append(list, strings.TrimSpace(a.Kind+" "+a.Subject))
		}
	}
	return list
}

func (r *watchedRelay) serveCommand(env ...string) *exec.Cmd {
	cmd := program(r.t, "relay", "serve", "--store-dir", r.dir, "--port", r.port)
	cmd.Env = slices.Concat(cmd.Env, r.env, []string{`MBX_ALERTS={"channels":{` + r.channels + `}}`}, env)
	return cmd
}

// firstStarts limits how many cases start their relay at once. Together, they would starve a
// small machine until the relays' requests time out, which those rightly report.
var firstStarts = make(chan struct{}, runtime.NumCPU())

func (r *watchedRelay) serve(env ...string) {
	r.t.Helper()
	if r.process == nil {
		firstStarts <- struct{}{}
		defer func() { <-firstStarts }()
	}
	p, _ := spawn(r.t, r.serveCommand(env...), startupLines)
	p.url, r.process = "http://127.0.0.1:"+r.port, p
	r.t.Cleanup(func() {
		if log := p.Output.String(); strings.Contains(log, "secret-ping") {
			r.t.Errorf("the log shows the heartbeat URL:\n%s", log)
		} else if r.t.Failed() {
			r.t.Logf("output of %s:\n%s", p.url, log)
		}
	})
}

// serveHosts starts the relay, enrols alpha and beta, and checks that it is healthy.
func (r *watchedRelay) serveHosts() {
	r.t.Helper()
	r.serve()
	r.alpha.enrol(r.t, r.url)
	r.beta.enrol(r.t, r.url)
	r.run("status").want(r.t, 0, "")
}

func (r *watchedRelay) run(args ...string) commandResult {
	r.t.Helper()
	return runProgram(r.t, append(slices.Clone(r.env), "MBX_RELAY_DIR="+r.dir), append([]string{"relay"}, args...)...)
}

func (r *watchedRelay) push() error {
	_, err := r.alpha.push(r.url, r.key, r.alpha.item(r.beta))
	return err
}

func (r *watchedRelay) wantPushToFail() {
	r.t.Helper()
	if r.push() == nil {
		r.t.Fatal("a push succeeded despite the fault")
	}
}

// awaitUntil polls slowly, because some conditions start a process.
func (r *watchedRelay) awaitUntil(deadline time.Time, what string, ok func() bool) {
	r.t.Helper()
	for ; !ok(); time.Sleep(2 * time.Second) {
		if time.Now().After(deadline) {
			got := r.run("status")
			r.t.Fatalf("timed out waiting until %s; status exits %d:\n%s%s\nalerts:\n%s", what, got.code, got.out, got.errw, r.alerts.received())
		}
	}
}

// hasCondition reports whether status exits 5 with a condition whose cause matches.
func (r *watchedRelay) hasCondition(id string, cause *regexp.Regexp) bool {
	got := r.run("status", "--json")
	code := 5
	if health.Lookup(id).Severity == health.Notice {
		code = 0
	}
	if got.code != code || got.out == "" {
		return false
	}
	status := decode[relaycmd.StatusOutput](r.t, got)
	if status.Relay != nil {
		status.Conditions = status.Relay.Conditions
	}
	return slices.ContainsFunc(status.Conditions, func(c admin.Condition) bool {
		return c.ID == id && cause.MatchString(c.Cause) && c.Next != "" && !c.Since.IsZero()
	})
}

// loggedConditions returns the relay log's entries for conditions that began.
func (r *watchedRelay) loggedConditions() string {
	got := r.run("admin", "log", "--op", "condition-begin", "--all", "--json-lines")
	got.want(r.t, 0, "")
	return got.out
}

// failCalls makes the relay's system calls on one open file fail, until stop is called.
func (r *watchedRelay) failCalls(file, calls, errno string) (stop func()) {
	_, err := exec.LookPath("strace")
	canTrace := err == nil && os.Geteuid() == 0
	if !canTrace && os.Getenv("MBX_TEST_STRACE") != "required" {
		r.t.Skip("requires strace and root")
	}
	strace := exec.Command("strace", "-f", "-o", os.DevNull, "-p", fmt.Sprint(r.Cmd.Process.Pid), "-P", file, "-e", "trace="+calls, "-e", "inject="+calls+":error="+errno)
	p, _ := spawn(r.t, strace, regexp.MustCompile("attached"))
	return func() {
		p.Signal(syscall.SIGTERM)
		p.Wait()
	}
}

// dropConnections makes the socket of the mail port ignore new connections, until stop is called.
func (r *watchedRelay) dropConnections() (stop func()) {
	if os.Geteuid() != 0 {
		r.t.Skip("only root can borrow another process's socket")
	}
	process, err := unix.PidfdOpen(r.Cmd.Process.Pid, 0)
	testkit.NoError(r.t, err)
	defer unix.Close(process)
	for n := range 100 {
		fd, err := unix.PidfdGetfd(process, n, 0)
		if err != nil { // most numbers are not in use
			continue
		}
		r.t.Cleanup(func() { unix.Close(fd) })
		address, _ := unix.Getsockname(fd) // nil unless it is a socket
		listens, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ACCEPTCONN)
		if _, isTCP := address.(*unix.SockaddrInet4); isTCP && listens == 1 {
			dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
			testkit.NoError(r.t, unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll))
			return func() { testkit.NoError(r.t, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0)) }
		}
	}
	r.t.Fatal("cannot find the socket of the mail port")
	return nil
}
