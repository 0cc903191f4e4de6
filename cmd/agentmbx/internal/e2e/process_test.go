package e2e

import (
	"net"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// process is a running agentmbx, or a server that it uses.
type process struct {
	*testkit.Process
	t          testing.TB
	stdout     *testkit.Buffer // the same as Output, unless startRelay started it
	url, epoch string          // of a relay that serves
}

// launch starts cmd and does not wait for it. Every process that runs beside a test starts here.
func launch(t testing.TB, cmd *exec.Cmd) *process {
	t.Helper()
	p := testkit.Start(t, cmd)
	return &process{Process: p, t: t, stdout: p.Output}
}

// spawn starts cmd, waits until its output matches ready and returns the submatches.
func spawn(t testing.TB, cmd *exec.Cmd, ready *regexp.Regexp) (*process, []string) {
	t.Helper()
	p := launch(t, cmd)
	return p, p.WaitForMatch(ready)
}

// startRelay is like launch, but keeps the start-up lines out of Output, which then has only the log.
func startRelay(t testing.TB, cmd *exec.Cmd) *process {
	t.Helper()
	stdout := &testkit.Buffer{}
	cmd.Stdout = stdout
	p := launch(t, cmd)
	p.stdout = stdout
	return p
}

// start starts a relay on the store in dir, without waiting for it to serve.
func start(t testing.TB, dir string, env ...string) *process {
	t.Helper()
	return startAs(t, nil, dir, env...)
}

// startAs is like start, but runs the relay as the given user. Nil means the current user.
func startAs(t testing.TB, who *syscall.Credential, dir string, env ...string) *process {
	t.Helper()
	cmd := program(t, "relay", "serve", "--store-dir", dir, "--port", quietPort(t))
	cmd.Env = append(cmd.Env, env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: who}
	return startRelay(t, cmd)
}

// serve starts a relay on the store in dir and waits until it serves.
func serve(t testing.TB, dir string, env ...string) *process {
	t.Helper()
	return start(t, dir, env...).awaitServing()
}

// serveAt starts a relay at a fixed address, so that hosts find it again after a restart.
func serveAt(t testing.TB, dir, addr string, env ...string) *process {
	t.Helper()
	return serveIn(t, "", dir, addr, env...)
}

// serveIn is like serveAt, in a network namespace.
func serveIn(t testing.TB, netns, dir, addr string, env ...string) *process {
	t.Helper()
	ip, port, err := net.SplitHostPort(addr)
	testkit.NoError(t, err)
	cmd := programIn(t, netns, "relay", "serve", "--store-dir", dir, "--bind", ip, "--port", port)
	cmd.Env = append(cmd.Env, env...)
	return launch(t, cmd).awaitServing()
}

var startupLines = regexp.MustCompile(`(?s)listening on (http://\S+).*epoch\s+(\S+).*relay key`)

// isServing reports whether a relay has printed its start-up lines. If so, it sets url and epoch.
func (p *process) isServing() bool {
	m := startupLines.FindStringSubmatch(p.stdout.String())
	if m == nil {
		return false
	}
	p.url, p.epoch = m[1], m[2]
	return true
}

// awaitServing waits until a relay serves, and returns p.
func (p *process) awaitServing() *process {
	p.t.Helper()
	p.WaitUntil("the relay serves", p.isServing)
	return p
}

// hangUp sends SIGHUP and waits until the process logs text once more.
func (p *process) hangUp(text string) {
	p.t.Helper()
	n := strings.Count(p.Output.String(), text)
	p.Signal(syscall.SIGHUP)
	p.WaitForText(text, n+1)
}

// quietPort returns a port that is reserved until the test ends, so that no connection and no
// other test takes it before a process starts, while it restarts or after it has stopped.
func quietPort(t testing.TB) string {
	t.Helper()
	return testkit.ReservePort(t).String()
}
