package testkit

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// Buffer collects output that a test reads while a process writes it.
type Buffer struct {
	mu   sync.Mutex
	text strings.Builder
}

// Write appends p.
func (b *Buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

// String returns everything written so far.
func (b *Buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// Process is a program, usually a server, that runs beside a test. For a helper
// process whose lines the test reads one by one, see [Child].
type Process struct {
	Cmd    *exec.Cmd
	Output *Buffer       // its standard output and error, unless Cmd sends them elsewhere
	Done   chan struct{} // closed when it has exited and Output is complete
	Err    error         // the result of Cmd.Wait; read it only after Done

	t testing.TB
}

// Start starts cmd. If the process still runs at the end of the test, it is killed.
func Start(t testing.TB, cmd *exec.Cmd) *Process {
	t.Helper()
	p := &Process{Cmd: cmd, Output: &Buffer{}, Done: make(chan struct{}), t: t}
	if cmd.Stdout == nil {
		cmd.Stdout = p.Output
	}
	if cmd.Stderr == nil {
		cmd.Stderr = p.Output
	}
	NoError(t, cmd.Start())
	go func() {
		p.Err = cmd.Wait()
		close(p.Done)
	}()
	t.Cleanup(p.Kill)
	return p
}

// Exited reports whether the process has exited.
func (p *Process) Exited() bool {
	select {
	case <-p.Done:
		return true
	default:
		return false
	}
}

// WaitUntil is like the function WaitUntil, but also ends the test if the
// process exits first. On failure it logs the process's output.
func (p *Process) WaitUntil(what string, done func() bool) {
	p.t.Helper()
	succeeded := false
	defer func() {
		if !succeeded {
			p.t.Logf("output of %q:\n%s", p.Cmd.Args, p.Output)
		}
	}()
	WaitUntil(p.t, what, func() bool {
		exited := p.Exited() // first, so that done sees the last of the output
		succeeded = done()
		if exited && !succeeded {
			p.t.Fatalf("the process exited (%v) while the test waited until %s", p.Cmd.ProcessState, what)
		}
		return succeeded
	})
}

// WaitForMatch waits until Output matches pattern, and returns the submatches.
func (p *Process) WaitForMatch(pattern *regexp.Regexp) (match []string) {
	p.t.Helper()
	p.WaitUntil("the output matches "+pattern.String(), func() bool {
		match = pattern.FindStringSubmatch(p.Output.String())
		return match != nil
	})
	return match
}

// WaitForText waits until Output contains text at least n times.
func (p *Process) WaitForText(text string, n int) {
	p.t.Helper()
	p.WaitUntil("the output has "+text, func() bool { return strings.Count(p.Output.String(), text) >= n })
}

// Wait waits for the process to exit. It returns the exit code, or -1 if a
// signal ended the process.
func (p *Process) Wait() int {
	p.t.Helper()
	select {
	case <-p.Done:
	case <-time.After(Timeout):
		p.t.Fatalf("timed out waiting until %q exits\n%s", p.Cmd.Args, p.Output)
	}
	return p.Cmd.ProcessState.ExitCode()
}

// Signal sends a signal to the process, which must be running.
func (p *Process) Signal(signal os.Signal) {
	p.t.Helper()
	if err := p.Cmd.Process.Signal(signal); err != nil {
		p.t.Fatalf("signal %q: %v\n%s", p.Cmd.Args, err, p.Output)
	}
}

// Stop sends SIGTERM, and ends the test unless the process exits with code 0.
func (p *Process) Stop() {
	p.t.Helper()
	p.Signal(syscall.SIGTERM)
	if code := p.Wait(); code != 0 {
		p.t.Fatalf("stop %q: got exit code %d; want 0\n%s", p.Cmd.Args, code, p.Output)
	}
}

// Kill simulates a crash with SIGKILL, and waits for the process to exit.
func (p *Process) Kill() {
	_ = p.Cmd.Process.Kill() // fails only if the process has already exited
	select {
	case <-p.Done:
	case <-time.After(10 * time.Second): // one of its own children keeps the output open
	}
}
