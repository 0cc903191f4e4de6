//go:build linux

package powercut

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
)

// A process is a program that was started on a machine.
type process struct {
	m              *machine
	cmd            *exec.Cmd
	stdout, stderr output
	exited         chan struct{}
}

type output struct {
	mu   sync.Mutex
	text strings.Builder
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

// start runs agentmbx. It splits line at spaces and appends args unchanged.
func (m *machine) start(line string, args ...string) *process {
	return m.startProgram(binary, append(strings.Fields(line), args...)...)
}

func (m *machine) startProgram(program string, args ...string) *process {
	p := &process{m: m, cmd: exec.Command(program, args...), exited: make(chan struct{})}
	p.cmd.Env, p.cmd.Stdout, p.cmd.Stderr = m.env, &p.stdout, &p.stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	m.note("run %s", p.commandLine())
	m.mu.Lock()
	defer m.mu.Unlock()
	m.check(p.cmd.Start())
	m.processes = append(m.processes, p)
	go func() {
		_ = p.cmd.Wait() // ProcessState has the result
		close(p.exited)
	}()
	return p
}

// run runs a command that must succeed.
func (m *machine) run(line string, args ...string) *process {
	m.Helper()
	return m.start(line, args...).succeed()
}

func (m *machine) lastProcess() *process { return m.processes[len(m.processes)-1] }

func (p *process) commandLine() string {
	return strings.ReplaceAll(strings.Join(p.cmd.Args[1:], " "), p.m.path("")+"/", "")
}

func (p *process) String() string {
	state := "running"
	if !p.running() {
		state = p.cmd.ProcessState.String()
	}
	text := p.stdout.String() + p.stderr.String()
	return fmt.Sprintf("%s: %s\n%s", p.commandLine(), state, text[max(len(text)-2000, 0):])
}

func (p *process) running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

func (p *process) signal(s syscall.Signal) {
	_ = p.cmd.Process.Signal(s) // fails only if the process has exited
}

// wait returns the exit code, or -1 if the process was killed.
func (p *process) wait() int {
	p.m.Helper()
	p.m.await("the end of "+p.commandLine(), func() bool { return !p.running() })
	return p.cmd.ProcessState.ExitCode()
}

func (p *process) stop() int {
	p.signal(syscall.SIGTERM)
	return p.wait()
}

func (p *process) succeed() *process {
	p.m.Helper()
	if p.wait() != 0 {
		p.m.Fatalf("%s", p)
	}
	return p
}

// made reports whether one of the process's threads is making a call.
func (p *process) made(c call) bool {
	_, err := os.Stat(fmt.Sprintf("/proc/%d/task/%d", p.cmd.Process.Pid, c.thread))
	return err == nil && p.running()
}

func (p *process) decode(v any) {
	p.m.Helper()
	p.m.check(json.Unmarshal([]byte(p.stdout.String()), v))
}

// field returns a string field of the JSON that the process printed, or "". Printed output
// counts as reported even if the process was then killed.
func (p *process) field(name string) string {
	var fields map[string]any
	if json.Unmarshal([]byte(p.stdout.String()), &fields) != nil {
		return ""
	}
	text, _ := fields[name].(string)
	return text
}

// find returns the first group of a pattern in the output so far, or "".
func (p *process) find(pattern *regexp.Regexp) string {
	if match := pattern.FindStringSubmatch(p.stdout.String() + p.stderr.String()); match != nil {
		return match[1]
	}
	return ""
}

var loopback = regexp.MustCompile(`(127\.0\.0\.1:[1-9]\d*)\D`)

// address waits until a server prints its address. It returns "" if the server exits first.
func (p *process) address() string {
	p.m.await("the address of "+p.commandLine(), func() bool { return !p.running() || p.find(loopback) != "" })
	return p.find(loopback)
}
