package e2e

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// admin runs an admin command on the rig's relay, and returns its output.
func (r *jobRig) admin(args string) string {
	r.t.Helper()
	code, out, errw := runOnStore(r.t, r.store, strings.Fields("relay admin "+args)...)
	if code != 0 {
		r.t.Fatalf("%s: got exit code %d: %s", args, code, errw)
	}
	return out
}

func (r *jobRig) wantNotListed(list, name string) {
	r.t.Helper()
	testkit.Equal(r.t, list+" has "+name, strings.Contains(r.admin(list), name), false)
}

//test:realclock
func TestJobWaitsForARelayThatRestarts(t *testing.T) {
	r := newJobRig(t)
	r.relay.Stop()
	late := runToEnd(t, r.job("text", "--timeout", "1s"))
	late.want(t, cmdutil.CodeFailed, "nothing was sent: gave up after 1s: cannot use the relay")
	testkit.Equal(t, "a warning", strings.Contains(late.errw, "warning"), false)

	cancelled, job := launch(t, r.job("text")), launch(t, r.job("text", "--wait-reply"))
	cancelled.WaitForText("will retry", 1)
	cancelled.Signal(syscall.SIGINT)
	testkit.Equal(t, "exit code after a signal", cancelled.Wait(), cmdutil.CodeFailed)
	testkit.Equal(t, "a warning after a signal", strings.Contains(cancelled.Output.String(), "warning"), false)

	job.WaitForText("will retry", 1)
	serveAt(t, r.store, strings.TrimPrefix(r.relay.url, "http://"))
	testkit.Equal(t, "exit code", job.Wait(), 0)
	r.wantNoTrace()
}

//test:realclock
func TestJobJoinsOnlyAfterMaintenance(t *testing.T) {
	r := newJobRig(t)
	r.admin("maintenance on --reason test --yes")
	late := runToEnd(t, r.job("text", "--name", "job-1", "--wait-reply", "--timeout", "1s"))
	late.want(t, cmdutil.CodeFailed, "the relay is in maintenance")
	testkit.Equal(t, "a warning", strings.Contains(late.errw, "warning"), false)
	r.wantNotListed("hosts list", "job-1")

	job := launch(t, r.job("text", "--name", "job-1", "--wait-reply"))
	job.WaitForText("will retry", 1)
	testkit.Equal(t, "attempts to join", r.studio.column[int]("SELECT count(*) FROM audit WHERE event GLOB 'peer.*'")[0], 0)
	r.admin("maintenance off --reason test --yes")
	testkit.Equal(t, "exit code", job.Wait(), 0)
	r.wantNoTrace()
}

//test:realclock slow
func TestJobWithdrawsItsRequestDuringMaintenance(t *testing.T) {
	r := newJobRig(t)
	r.studio.daemon.Stop()
	job := launch(t, r.job("text", "--name", "job-1", "--timeout", "20s"))
	job.WaitForText("waiting for studio to accept this host", 1)
	r.admin("maintenance on --reason test --yes")
	testkit.Equal(t, "exit code", job.Wait(), cmdutil.CodeFailed)
	wantSubstrings(t, job.Output.String(), "job-1 has left")
	r.admin("maintenance off --reason test --yes")
	r.studio.run("daemon", "--once", "--no-lan")
	r.wantNoTrace()
}

//test:realclock
func TestJobWaitsOnlyForFailuresThatMayEnd(t *testing.T) {
	r := newJobRig(t)
	type failure struct {
		path   string
		status int
		body   string
		waits  bool
	}
	var current atomic.Pointer[failure]
	current.Store(&failure{})
	proxy := httputil.NewSingleHostReverseProxy(testkit.Must(url.Parse(r.relay.url)))
	front := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
		f := current.Load()
		if f.path == "" || !strings.HasPrefix(in.URL.Path, f.path) {
			proxy.ServeHTTP(out, in)
			return
		}
		out.WriteHeader(f.status)
		_, _ = io.WriteString(out, f.body)
	}))
	defer front.Close()
	introducer := newHome(t, "introducer")
	introducer.run("relay", "set", front.URL)
	r.link = introducer.run("pair", "--group", "--uses", "10")

	const busy = `{"error":"busy","code":"BUSY"}`
	for _, f := range []failure{
		{"/", http.StatusBadGateway, "Application failed to respond", true},
		{"/", http.StatusNotFound, "404 page not found", true},
		{"/", http.StatusServiceUnavailable, busy, true},
		{"/v1/relay/enrol", http.StatusServiceUnavailable, busy, true},
		{"/v2/relay/items", http.StatusServiceUnavailable, busy, true},
		{"/v2/relay/pair", http.StatusBadGateway, "", true},
		{"/", http.StatusForbidden, "address not allowed", false},
	} {
		current.Store(&f)
		job := launch(t, r.job("text"))
		if f.waits {
			job.WaitForText("will retry", 1)
			current.Store(&failure{})
			job.Signal(syscall.SIGINT)
		}
		testkit.Equal(t, f.path+" "+f.body+": exit code", job.Wait(), cmdutil.CodeFailed)
	}
}

//test:realclock
func TestRefusedJobLeavesNoPendingHost(t *testing.T) {
	t.Parallel()
	r := &jobRig{t: t, store: t.TempDir(), studio: newHome(t, "studio"), tmp: t.TempDir()}
	r.relay = serve(t, r.store, "MBX_RELAY_AUTHORITY=approval")
	invite := strings.TrimSpace(r.admin("invites create --link=false --reason test"))
	r.studio.run("relay", "set", r.relay.url, "--invite", invite)
	const advice = "ask the relay's operator for a new invite, run agentmbx pair --group --invite INVITE on studio"

	r.link = r.studio.run("pair", "--group", "--invite", invite)
	spent := runToEnd(t, r.job("text", "--name", "job-1"))
	spent.want(t, cmdutil.CodeRefused, "the invite is spent: "+advice)
	testkit.Equal(t, "advice to approve", strings.Contains(spent.errw, "approv"), false)
	r.wantNotListed("hosts pending", "job-1")

	r.link = r.studio.run("pair", "--group")
	runToEnd(t, r.job("text", "--name", "job-1", "--timeout", "1s")).want(t, cmdutil.CodeRefused, advice)
	r.wantNotListed("hosts pending", "job-1")

	cancelled := launch(t, r.job("text", "--name", "job-1"))
	cancelled.WaitForText("waiting for approval", 1)
	wantSubstrings(t, r.admin("hosts pending"), "job-1")
	cancelled.Signal(syscall.SIGINT)
	testkit.Equal(t, "exit code", cancelled.Wait(), cmdutil.CodeFailed)
	r.wantNotListed("hosts pending", "job-1")
}
