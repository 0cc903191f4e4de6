package e2e

import (
	"database/sql"
	"io"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Script commands that manage processes and their output.
//
//	start NAME ARG...        runs agentmbx ARG... in the background and waits until it
//	                         serves; sets $NAME to a relay's URL or a daemon's LAN address,
//	                         and $NAME_admin to the URL of a relay's admin API, if any
//	end NAME                 stops the process, requires exit code 0 and prints its output
//	until REGEXP COMMAND...  repeats a command until its stdout matches
//	capture VAR REGEXP       sets $VAR to the first group matched in the last stdout
//	expire DIR               makes the queued mail in a relay's store due for the next sweep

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
	cmd := exec.Command(path, withReservedPorts(ts, args[1:])...)
	cmd.Dir = ts.MkAbs(".")
	for _, name := range []string{"HOME", "PATH", "MBX_HOME", "MBX_RELAY_URL", "MBX_RELAY_KEY_FILE", "MBX_LOG_FORMAT", "GORACE", wordingReport, config.EnvTokenCommand, config.EnvTokenFile} {
		if v := ts.Getenv(name); v != "" {
			cmd.Env = append(cmd.Env, name+"="+v)
		}
	}
	p := launch(testOf(ts), cmd)
	ts.Defer(p.Kill) // before the script's folder is removed
	running.Store(runningKey{ts, args[0]}, p)
	m := p.WaitForMatch(readyLine)
	ts.Setenv(args[0], m[1]+m[2])
	if admin := adminReadyLine.FindStringSubmatch(p.Output.String()); admin != nil {
		ts.Setenv(args[0]+"_admin", admin[1])
	}
}

// withReservedPorts replaces port 0 with a reserved port. After the process has ended, its address then
// refuses connections, instead of leading to the server of another test.
func withReservedPorts(ts *testscript.TestScript, args []string) []string {
	args = slices.Clone(args)
	for i := 1; i < len(args); i++ {
		switch args[i-1] + " " + args[i] {
		case "--port 0", "--lan-port 0":
			args[i] = quietPort(testOf(ts))
		case "--listen 127.0.0.1:0":
			args[i] = "127.0.0.1:" + quietPort(testOf(ts))
		}
	}
	return args
}

func endScript(ts *testscript.TestScript, neg bool, args []string) {
	kill := len(args) == 2 && args[1] == "kill"
	valid := len(args) == 1 || kill
	if neg || !valid {
		ts.Fatalf("usage: end NAME [kill]")
	}
	v, ok := running.LoadAndDelete(runningKey{ts, args[0]})
	if !ok {
		ts.Fatalf("%s was not started", args[0])
	}
	p := v.(*process)
	if kill {
		p.Signal(syscall.SIGKILL)
		p.Wait()
		return
	}
	p.Stop()
	_, err := io.WriteString(ts.Stdout(), p.Output.String())
	ts.Check(err)
}

func untilScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: until REGEXP COMMAND...")
	}
	want, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	testkit.WaitUntil(testOf(ts), strings.Join(args[1:], " ")+" says "+args[0], func() bool {
		return ts.Exec(args[1], args[2:]...) == nil && want.MatchString(ts.ReadFile("stdout"))
	})
}

func expireScript(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: expire DIR")
	}
	db, err := sql.Open("sqlite", "file:"+ts.MkAbs(args[0])+"/relay.db?_pragma=busy_timeout(10000)")
	ts.Check(err)
	defer db.Close()
	_, err = db.Exec("UPDATE items SET expires_at = accepted_at; UPDATE meta SET v = 0 WHERE k = 'expiry_from'")
	ts.Check(err)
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
