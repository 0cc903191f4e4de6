package e2e

import (
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
)

// Script commands that manage processes and their output.
//
//	start NAME ARG...        runs agentmbx ARG... in the background and waits until it
//	                         serves; sets $NAME to a relay's URL or a daemon's LAN address,
//	                         and $NAME_admin to the URL of a relay's admin API, if any
//	end NAME                 stops the process, requires exit code 0 and prints its output
//	until REGEXP COMMAND...  repeats a command until its stdout matches
//	capture VAR REGEXP       sets $VAR to the first group matched in the last stdout

// scriptProcess is a background process started by a script.
type scriptProcess struct {
	cmd  *exec.Cmd
	out  *lockedBuffer
	done chan struct{} // closed when it has ended
}

// running holds the background processes, keyed by script and name.
var running sync.Map

type runningKey struct {
	ts   *testscript.TestScript
	name string
}

var readyLine = regexp.MustCompile(`(?m)^listening on (\S+)|^ready: .*, LAN (\S+), relay |"msg":"ready"|"message":"ready"`)

var adminReadyLine = regexp.MustCompile(`(?m)^listening on .*\n\w+ +(https?://[^\s,]+)`)

func startScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: start NAME ARG...")
	}
	path, err := exec.LookPath("agentmbx")
	ts.Check(err)
	p := &scriptProcess{cmd: exec.Command(path, args[1:]...), out: &lockedBuffer{}, done: make(chan struct{})}
	p.cmd.Dir = ts.MkAbs(".")
	for _, name := range []string{"HOME", "PATH", "MBX_HOME", "MBX_RELAY_URL", "MBX_RELAY_KEY_FILE", "MBX_LOG_FORMAT", "GORACE", config.EnvTokenCommand, config.EnvTokenFile} {
		if v := ts.Getenv(name); v != "" {
			p.cmd.Env = append(p.cmd.Env, name+"="+v)
		}
	}
	p.cmd.Stdout, p.cmd.Stderr = p.out, p.out
	ts.Check(p.cmd.Start())
	go func() {
		_ = p.cmd.Wait()
		close(p.done)
	}()
	ts.Defer(func() {
		_ = p.cmd.Process.Kill()
		<-p.done
	})
	running.Store(runningKey{ts, args[0]}, p)
	poll(ts, 10*time.Millisecond, "it says that it serves", func() bool {
		select {
		case <-p.done:
			ts.Fatalf("it ended: %s", p.out)
		default:
		}
		m := readyLine.FindStringSubmatch(p.out.String())
		if m != nil {
			ts.Setenv(args[0], m[1]+m[2])
			if admin := adminReadyLine.FindStringSubmatch(p.out.String()); admin != nil {
				ts.Setenv(args[0]+"_admin", admin[1])
			}
		}
		return m != nil
	})
}

func endScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 && (len(args) != 2 || args[1] != "kill") {
		ts.Fatalf("usage: end NAME [kill]")
	}
	v, ok := running.LoadAndDelete(runningKey{ts, args[0]})
	if !ok {
		ts.Fatalf("%s was not started", args[0])
	}
	p := v.(*scriptProcess)
	if len(args) == 2 {
		ts.Check(p.cmd.Process.Kill())
		<-p.done
		return
	}
	ts.Check(p.cmd.Process.Signal(syscall.SIGTERM))
	select {
	case <-p.done:
	case <-time.After(20 * time.Second):
		ts.Fatalf("it does not end: %s", p.out)
	}
	if code := p.cmd.ProcessState.ExitCode(); code != 0 {
		ts.Fatalf("got exit code %d; want 0: %s", code, p.out)
	}
	_, err := ts.Stdout().Write([]byte(p.out.String()))
	ts.Check(err)
}

func untilScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: until REGEXP COMMAND...")
	}
	want, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	poll(ts, 100*time.Millisecond, strings.Join(args[1:], " ")+" says "+args[0], func() bool {
		return ts.Exec(args[1], args[2:]...) == nil && want.MatchString(ts.ReadFile("stdout"))
	})
}

func captureScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: capture VAR REGEXP")
	}
	re, err := regexp.Compile("(?m)" + args[1])
	ts.Check(err)
	m := re.FindStringSubmatch(ts.ReadFile("stdout"))
	if len(m) < 2 {
		ts.Fatalf("no group of %s in stdout", args[1])
	}
	ts.Setenv(args[0], m[1])
}

// poll waits until ok returns true, and fails the script after 30 seconds.
func poll(ts *testscript.TestScript, every time.Duration, what string, ok func() bool) {
	deadline := time.Now().Add(30 * time.Second)
	tick := time.NewTicker(every)
	defer tick.Stop()
	for !ok() {
		if time.Now().After(deadline) {
			ts.Fatalf("still not: %s", what)
		}
		<-tick.C
	}
}
