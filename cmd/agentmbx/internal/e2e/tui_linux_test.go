package e2e

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// openTerminal opens a pseudo-terminal and returns its master and slave ends.
func openTerminal(t *testing.T, w, h uint16) (other, terminal *os.File) {
	t.Helper()
	other, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("needs /dev/ptmx to make a terminal: %v", err)
	}
	t.Cleanup(func() { _ = other.Close() })
	n, err := unix.IoctlGetInt(int(other.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetPointerInt(int(other.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetWinsize(int(other.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: h, Col: w}); err != nil {
		t.Fatal(err)
	}
	terminal, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = terminal.Close() })
	// Fd made the file blocking, so Close would not interrupt a read.
	if err := syscall.SetNonblock(int(other.Fd()), true); err != nil {
		t.Fatal(err)
	}
	return os.NewFile(uintptr(dup(t, other)), "ptmx"), terminal
}

func dup(t *testing.T, f *os.File) int {
	t.Helper()
	fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	_ = f.Close()
	return fd
}

// onTerminal starts agentmbx on a pseudo-terminal. It returns the master end as other, and
// copies what appears there to the process's Output.
func onTerminal(t *testing.T, attr *syscall.SysProcAttr, args ...string) (p *process, other *os.File) {
	t.Helper()
	other, terminal := openTerminal(t, 80, 24)
	cmd := plainProgram(t, []string{"TERM=xterm-256color", "COLORTERM=truecolor", "LC_ALL=C.UTF-8"}, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = terminal, terminal, terminal, attr
	p = launch(t, cmd)
	_ = terminal.Close()                            // only the child keeps it open
	go func() { _, _ = io.Copy(p.Output, other) }() // ends when either end is closed
	t.Cleanup(func() { _ = other.Close() })
	return p, other
}

// awaitShown waits until the terminal has received all texts. Unlike WaitForText, it allows
// them to arrive after the process has exited.
func (p *process) awaitShown(texts ...string) {
	p.t.Helper()
	for _, text := range texts {
		testkit.WaitUntil(p.t, fmt.Sprintf("the terminal shows %q", text), func() bool { return strings.Contains(p.Output.String(), text) })
	}
}

// The TUI exits when its terminal closes. It gets SIGHUP from a
// controlling terminal, and otherwise notices that reads fail.
func TestClosedTerminalEndsTheScreens(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	serve(t, dir)
	for _, tt := range []struct {
		name string
		attr *syscall.SysProcAttr
	}{
		{"its own", &syscall.SysProcAttr{Setsid: true, Setctty: true}},
		{"of others", &syscall.SysProcAttr{Setsid: true}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			p, other := onTerminal(t, tt.attr, "relay", "admin", "--store-dir", dir)
			p.awaitShown("no alarms")
			if err := other.Close(); err != nil {
				t.Fatal(err)
			}
			if code := p.Wait(); code != cmdutil.CodeFailed {
				t.Errorf("got exit code %d; want %d", code, cmdutil.CodeFailed)
			}
			if used := p.Cmd.ProcessState.UserTime() + p.Cmd.ProcessState.SystemTime(); used > 2*time.Second {
				t.Errorf("got %s of CPU used; want no spin", used)
			}
		})
	}
}

// On SIGTERM or SIGHUP, the TUI restores the terminal before it exits.
func TestSignalEndsTheScreens(t *testing.T) {
	t.Parallel()
	for _, sig := range []os.Signal{syscall.SIGTERM, syscall.SIGHUP} {
		p, _ := onTerminal(t, &syscall.SysProcAttr{Setsid: true, Setctty: true}, "relay", "admin", "--store-dir", t.TempDir())
		p.awaitShown("Waiting for a relay")
		p.Signal(sig)
		p.Wait()
		p.awaitShown("\x1b[?1049l", "\x1b[?25h") // the end of the alternate screen, and the cursor
	}
}

// No command may query the terminal's colours, because the reply would be read as key
// presses. The TUI leaves the mouse off and uses only the 16 basic colours.
func TestTerminalIsNotQueried(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	serve(t, dir)
	p, other := onTerminal(t, &syscall.SysProcAttr{Setsid: true, Setctty: true}, "relay", "admin", "--store-dir", dir)
	p.awaitShown("no alarms")
	if _, err := other.WriteString("y"); err != nil {
		t.Fatal(err)
	}
	p.awaitShown("\x1b]52;c;") // the clipboard
	if _, err := other.WriteString("q"); err != nil {
		t.Fatal(err)
	}
	if p.Wait() != 0 {
		t.Errorf("q: got %v; want exit code 0", p.Err)
	}
	version, _ := onTerminal(t, &syscall.SysProcAttr{Setsid: true, Setctty: true}, "version")
	version.Wait()
	version.awaitShown("agentmbx")
	for _, output := range []string{p.Output.String(), version.Output.String()} {
		for _, never := range []string{"\x1b]11;", "\x1b]10;", "\x1b[6n", "\x1b[c", "\x1b[?1000h", "\x1b[?1002h", "\x1b[?1003h", "38;5", "38;2", "48;5", "48;2"} {
			if strings.Contains(output, never) {
				t.Errorf("got %q written to the terminal; want it never", never)
			}
		}
	}
}

// Without a usable terminal, `relay admin` prints one line that names the equivalent commands.
func TestNoTerminalForTheScreens(t *testing.T) {
	t.Parallel()
	refused := func(what string, out []byte, cmd *exec.Cmd) {
		t.Helper()
		if code := cmd.ProcessState.ExitCode(); code != cmdutil.CodeUsage || !bytes.Contains(out, []byte("agentmbx relay admin overview")) || !bytes.Contains(out, []byte("--once")) || bytes.Count(out, []byte("\n")) != 1 {
			t.Errorf("%s: got code %d, %q; want %d and one line that names commands", what, code, out, cmdutil.CodeUsage)
		}
	}
	cmd := plainProgram(t, nil, "relay", "admin", "--store-dir", t.TempDir())
	out, _ := cmd.CombinedOutput() // refused checks the exit code
	refused("no terminal", out, cmd)

	_, terminal := openTerminal(t, 80, 24)
	cmd = plainProgram(t, []string{"TERM=dumb"}, "relay", "admin", "--store-dir", t.TempDir())
	var errw bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = terminal, terminal, &errw
	_ = cmd.Run()
	refused("TERM=dumb", errw.Bytes(), cmd)
}
