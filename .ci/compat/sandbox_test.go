package compat

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
)

// A sandbox runs one build in a temporary directory, with only the variables in env.
type sandbox struct {
	t           *testing.T
	binary, dir string
	env         []string
}

func newSandbox(t *testing.T, b build) *sandbox {
	dir, err := os.MkdirTemp("", "mbx") // t.TempDir can be too long for a socket path
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return &sandbox{t, b.binary, dir, []string{"HOME=" + dir, "MBX_RELAY_DIR=relay"}}
}

// command splits line at spaces and appends args unchanged.
func (s *sandbox) command(line string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), s.binary, append(strings.Fields(line), args...)...)
	cmd.Dir, cmd.Env = s.dir, s.env
	return cmd
}

// run returns the standard output of a command that must succeed.
func (s *sandbox) run(line string, args ...string) string {
	s.t.Helper()
	var stderr strings.Builder
	cmd := s.command(line, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return string(out)
}

func (s *sandbox) json(line string, args ...string) any {
	s.t.Helper()
	return decode(s.t, s.run(line, append(args, "--json")...))
}

var loopback = regexp.MustCompile(`127\.0\.0\.1:[1-9]\d*`)

// start runs a server until the test ends. The server's address is the first one it
// prints that it was not given.
func (s *sandbox) start(line string, args ...string) server {
	s.t.Helper()
	log, err := os.CreateTemp(s.dir, "log")
	check(s.t, err)
	defer log.Close()
	cmd := s.command(line, args...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 10 * time.Second
	check(s.t, cmd.Start())
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // the log has the reason
		close(exited)
	}()
	srv := server{t: s.t, stop: func() {
		_ = cmd.Cancel() // fails if the server has already exited
		<-exited
	}}
	s.t.Cleanup(func() {
		srv.stop()
		if s.t.Failed() {
			s.t.Logf("%s:\n%s", cmd, readFile(s.t, log.Name()))
		}
	})
	eventually(s.t, func() error {
		for _, addr := range loopback.FindAllString(readFile(s.t, log.Name()), -1) {
			if !strings.Contains(fmt.Sprint(cmd.Args, cmd.Env), addr) {
				srv.addr = addr
				return nil
			}
		}
		select {
		case <-exited:
			s.t.Fatalf("%s: %s", cmd, cmd.ProcessState)
		default:
		}
		return fmt.Errorf("%s printed no address", cmd)
	})
	return srv
}

func (s *sandbox) startRelay() server {
	relay := s.start("relay serve --bind 127.0.0.1 --port 0")
	eventually(s.t, func() error {
		if status, body := relay.call("GET /readyz", ""); status != http.StatusOK {
			return fmt.Errorf("the relay is not ready: %s", body)
		}
		return nil
	})
	return relay
}

func (s *sandbox) startDaemon() server {
	return s.start("daemon --lan-bind 127.0.0.1 --lan-port 0")
}

// audience is the relay URL in the issuer's tokens. Nothing connects to it.
const audience = "https://relay.invalid"

func (s *sandbox) startIssuer() server {
	return s.start("accounts dev --dir issuer --listen 127.0.0.1:0 --no-push-deny --relay", audience)
}

// startHosted runs a relay that requires tokens from issuer.
func (s *sandbox) startHosted(issuer server) server {
	s.env = append(s.env, "MBX_RELAY_AUTHORITY=jwks", "MBX_RELAY_PUBLIC_URL="+audience, "MBX_RELAY_ISSUER="+issuer.url())
	return s.startRelay()
}

// startEvidence runs an evidence relay from a SQLite outbox to a SQLite sink.
func (s *sandbox) startEvidence() server {
	s.env = append(s.env, "IBEX_ENV=test", "IBEX_RELAY_ENABLED=true", "IBEX_RELAY_SOURCE=sqlite",
		"IBEX_RELAY_SINK=sqlite", "IBEX_RELAY_SQLITE_PATH=outbox.db", "IBEX_RELAY_LISTEN=127.0.0.1:0")
	return s.start("evidence relay")
}

// eventually polls another process until try returns nil.
func eventually(t *testing.T, try func() error) {
	t.Helper()
	deadline := time.Now().Add(90 * time.Second)
	for err := try(); err != nil; err = try() {
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
		time.Sleep(200 * time.Millisecond)
	}
}
