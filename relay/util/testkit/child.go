package testkit

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// Command returns a command that runs a copy of the test binary, with env
// ("NAME=value") added to the environment. The copy's TestMain passes NAME to
// ChildMain.
func Command(env ...string) *exec.Cmd {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), env...)
	return cmd
}

// ChildMain returns at once unless the environment variable name is set. If it
// is, ChildMain calls run with its value and exits: with 1 if run returned an
// error, and otherwise with 0. Call it from TestMain.
func ChildMain(name string, run func(value string) error) {
	value := os.Getenv(name)
	if value == "" {
		return
	}
	if err := run(value); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

// WaitForKill prints line, for a parent that is in Child.KillAt or
// Child.WaitForLine, and blocks until the process is killed.
func WaitForKill(line string) {
	fmt.Println(line)
	time.Sleep(time.Hour) // an empty select would end the process with a deadlock error
}

// KillSelf kills the calling process with SIGKILL, so that no deferred call
// runs.
func KillSelf() {
	if err := Must(os.FindProcess(os.Getpid())).Kill(); err != nil {
		panic(err)
	}
	time.Sleep(time.Hour) // until the signal arrives
}

// Child is a running process whose standard output the test reads by lines.
// Kill and PID are safe for concurrent use; the other methods are not.
type Child struct {
	t      testing.TB
	cmd    *exec.Cmd
	stdin  io.Closer
	stdout *bufio.Reader
	stderr strings.Builder // read only after reap
	lines  []string
	reap   func() error
}

// StartChild starts cmd, which must not have its standard streams set. The
// child's standard input stays open until CloseStdin. A child that still runs
// at the end of the test is killed.
func StartChild(t testing.TB, cmd *exec.Cmd) *Child {
	t.Helper()
	c := &Child{t: t, cmd: cmd, reap: sync.OnceValue(cmd.Wait)}
	stdin, err := cmd.StdinPipe()
	NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	NoError(t, err)
	c.stdin, c.stdout, cmd.Stderr = stdin, bufio.NewReader(stdout), &c.stderr
	NoError(t, cmd.Start())
	t.Cleanup(func() {
		c.Kill()
		_ = c.reap() // reports the kill, or what Wait has already reported
	})
	return c
}

// PID returns the child's process ID.
func (c *Child) PID() int { return c.cmd.Process.Pid }

// CloseStdin closes the child's standard input.
func (c *Child) CloseStdin() {
	c.t.Helper()
	if err := c.stdin.Close(); err != nil {
		c.t.Errorf("close the child's standard input: %v", err)
	}
}

// Kill sends SIGKILL, unless the child has ended. It does not wait.
func (c *Child) Kill() {
	if err := c.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		c.t.Errorf("kill the child: %v", err)
	}
}

// ReadLine returns the next line that the child prints. It ends the test if
// the child ends first.
func (c *Child) ReadLine() string {
	c.t.Helper()
	if !c.scan() {
		err := c.reap()
		c.t.Fatalf("the child ended too early: %v\n%s", err, c.output())
	}
	return c.lines[len(c.lines)-1]
}

// WaitForLine reads until the child prints line.
func (c *Child) WaitForLine(line string) {
	c.t.Helper()
	for c.ReadLine() != line {
	}
}

// Wait waits for the child to end. It returns every line that the child has
// printed since its start, and whether SIGKILL ended it. Any other failure of
// the child ends the test.
func (c *Child) Wait() (lines []string, killed bool) {
	c.t.Helper()
	for c.scan() {
	}
	err := c.reap()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		status, ok := exit.Sys().(syscall.WaitStatus)
		killed = ok && status.Signal() == syscall.SIGKILL
	}
	if err != nil && !killed {
		c.t.Fatalf("the child failed: %v\n%s", err, c.output())
	}
	return c.lines, killed
}

// waitKilled is Wait for a child that must end by SIGKILL.
func (c *Child) waitKilled() (lines []string) {
	c.t.Helper()
	lines, killed := c.Wait()
	if !killed {
		c.t.Fatalf("the child exited; want it killed\n%s", c.output())
	}
	return lines
}

// KillAndWait kills the child, which must still be running, and returns every
// line that it printed.
func (c *Child) KillAndWait() (lines []string) {
	c.t.Helper()
	c.Kill()
	return c.waitKilled()
}

// KillAt is KillAndWait once the child has printed line.
func (c *Child) KillAt(line string) (lines []string) {
	c.t.Helper()
	c.WaitForLine(line)
	return c.KillAndWait()
}

// KillAfter is KillAndWait once the child has printed n lines. The child may
// print more before the signal arrives.
func (c *Child) KillAfter(n int) (lines []string) {
	c.t.Helper()
	for len(c.lines) < n {
		c.ReadLine()
	}
	return c.KillAndWait()
}

// scan appends the next line to c.lines, and returns false at the end of the
// output. It kills a child that stays silent for Timeout, and ends the test.
func (c *Child) scan() bool {
	c.t.Helper()
	watchdog := time.AfterFunc(Timeout, c.Kill)
	line, err := c.stdout.ReadString('\n')
	if !watchdog.Stop() {
		_ = c.reap() // reports the kill
		c.t.Fatalf("the child printed nothing for %v\n%s", Timeout, c.output())
	}
	if line != "" {
		c.lines = append(c.lines, strings.TrimSuffix(line, "\n"))
		return true
	}
	// The pipe is closed if an earlier Wait has reaped the child.
	if !errors.Is(err, io.EOF) && !errors.Is(err, os.ErrClosed) {
		c.t.Fatalf("read the child's output: %v", err)
	}
	return false
}

// output returns what a child that has ended printed last.
func (c *Child) output() string {
	last := c.lines[max(0, len(c.lines)-20):]
	return fmt.Sprintf("stdout:\n%s\nstderr:\n%s", strings.Join(last, "\n"), c.stderr.String())
}
