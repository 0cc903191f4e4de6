package compat

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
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
	check(s.t, buildOnce())
	cmd := exec.CommandContext(s.t.Context(), s.binary, append(strings.Fields(line), args...)...)
	cmd.Dir, cmd.Env = s.dir, s.env
	return cmd
}

// worker is like command, for work and its arguments. It runs in a folder that does not contain the host's keys.
func (s *sandbox) worker(line string, args ...string) *exec.Cmd {
	cmd := s.command("work "+line, args...)
	cmd.Dir, cmd.Env = s.t.TempDir(), slices.Clone(s.env)
	for _, variable := range s.env {
		if home, ok := strings.CutPrefix(variable, "MBX_HOME="); ok && !filepath.IsAbs(home) {
			cmd.Env = append(cmd.Env, "MBX_HOME="+filepath.Join(s.dir, home))
		}
	}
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

// try runs a command with --json, and returns its exit status and any output.
func (s *sandbox) try(line string) (code int, output any) {
	s.t.Helper()
	cmd := s.command(line + " --json")
	out, err := cmd.Output()
	if _, exited := errors.AsType[*exec.ExitError](err); !exited {
		check(s.t, err)
	}
	if len(out) > 0 {
		output = decode(s.t, string(out))
	}
	return cmd.ProcessState.ExitCode(), output
}

// with returns a sandbox in the same directory that has further variables.
func (s *sandbox) with(env ...string) *sandbox {
	return &sandbox{s.t, s.binary, s.dir, slices.Concat(s.env, env)}
}

// using returns a sandbox in the same directory that runs another build.
func (s *sandbox) using(b build) *sandbox {
	other := s.with()
	other.binary = b.binary
	return other
}

// These patterns find an address in a server's output.
var (
	anyAddress   = regexp.MustCompile(`(127\.0\.0\.1:[1-9]\d*)`)
	relayAddress = regexp.MustCompile(`listening on http://` + anyAddress.String())
	adminAddress = regexp.MustCompile(`desk +http://` + anyAddress.String())
)

// start runs a server until the test ends. The server's address is the first one it
// prints that matches address and that it was not given.
func (s *sandbox) start(address *regexp.Regexp, line string, args ...string) server {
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
	srv := server{t: s.t, log: log.Name(), stop: func() {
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
		for _, m := range address.FindAllStringSubmatch(readFile(s.t, log.Name()), -1) {
			if !strings.Contains(fmt.Sprint(cmd.Args, cmd.Env), m[1]) {
				srv.addr = m[1]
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

func (s *sandbox) startRelay(args ...string) server {
	scheduled := *s
	scheduled.env = slices.Concat(testkit.DistantSchedules(), s.env)
	relay := scheduled.start(relayAddress, "relay serve --bind 127.0.0.1 --port 0", args...)
	eventually(s.t, func() error {
		if status, body := relay.call("GET /readyz", ""); status != http.StatusOK {
			return fmt.Errorf("the relay is not ready: %s", body)
		}
		return nil
	})
	return relay
}

// adminURL returns the URL of a relay's admin API over TCP.
func (s server) adminURL() string {
	s.t.Helper()
	var m []string
	eventually(s.t, func() error {
		if m = adminAddress.FindStringSubmatch(readFile(s.t, s.log)); m == nil {
			return errors.New("the relay printed no address for its admin API")
		}
		return nil
	})
	return "http://" + m[1]
}

func (s *sandbox) startDaemon() server {
	return s.start(anyAddress, "daemon --lan-bind 127.0.0.1 --lan-port 0")
}

// audience is the relay URL in the issuer's tokens. Nothing connects to it.
const audience = "https://relay.invalid"

func (s *sandbox) startIssuer() server {
	return s.start(anyAddress, "accounts dev --dir issuer --listen 127.0.0.1:0 --no-push-deny --relay", audience)
}

// startHosted runs a relay that requires tokens from issuer.
func (s *sandbox) startHosted(issuer server) server {
	s.env = append(s.env, "MBX_RELAY_AUTHORITY=jwks", "MBX_RELAY_PUBLIC_URL="+audience, "MBX_RELAY_ISSUER="+issuer.url())
	s.env = append(s.env, "HTTPS_PROXY="+issuer.url()) // keeps the probe of the public URL on loopback
	return s.startRelay()
}

// startEvidence runs an evidence relay from a SQLite outbox to a SQLite sink.
func (s *sandbox) startEvidence() server {
	s.env = append(s.env, "IBEX_ENV=test", "IBEX_RELAY_ENABLED=true", "IBEX_RELAY_SOURCE=sqlite",
		"IBEX_RELAY_SINK=sqlite", "IBEX_RELAY_SQLITE_PATH=outbox.db", "IBEX_RELAY_LISTEN=127.0.0.1:0")
	return s.start(anyAddress, "evidence relay")
}

// eventually polls another process until try returns nil.
func eventually(t *testing.T, try func() error) {
	t.Helper()
	began := time.Now()
	for err := try(); err != nil; err = try() {
		if time.Since(began) > 5*time.Minute {
			t.Fatal(err)
		}
		// The pause grows, because most attempts start a program.
		time.Sleep(min(200*time.Millisecond+time.Since(began)/8, 2*time.Second))
	}
}
