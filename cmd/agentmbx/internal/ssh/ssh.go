// Package ssh runs the system's ssh to start "agentmbx relay dial-stdio" on a relay's machine, and
// returns that command's input and output as a stream.
//
// The command first prints [Greeting], and reports its own errors in the stream. An exit before
// the greeting therefore comes from ssh, the shell, sudo or an older agentmbx, and its code says which.
//
// The remote command line and the greeting must not change, because the two ends may be different versions.
package ssh

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

const (
	// Command is the subcommand of "agentmbx relay" that runs on the server.
	Command = "dial-stdio"
	// Greeting separates the stream from whatever a login script has printed.
	Greeting = "agentmbx-admin-stream/1\n"

	maxLoginOutput = 64 << 10
	maxMessage     = 400 // bytes of ssh's output in an error
	loginTimeout   = 25 * time.Second
	exitTimeout    = 2 * time.Second // from SIGTERM to SIGKILL
)

// The exit codes that say why the command did not start.
const (
	exitSudoFailed = 1
	exitUsage      = 2 // an agentmbx that lacks the command
	exitNotFound   = 127
	exitSSHFailed  = 255
)

// options override the user's configuration. As with scp, they turn off what suits only a login.
// A shared connection is used but not started, because closing the stream would end it for everyone.
var options = []string{
	"-T", "-x", "-oRemoteCommand=none", "-oClearAllForwardings=yes", "-oPermitLocalCommand=no", "-oControlMaster=no",
	"-oServerAliveInterval=15", "-oServerAliveCountMax=3", // so that ssh ends even if this process was killed
}

// Open connects without ever prompting. ctx limits only the attempt.
func (s Server) Open(ctx context.Context) (io.ReadWriteCloser, error) {
	args, err := s.commandLine("-oBatchMode=yes")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, loginTimeout, fmt.Errorf("the login did not finish within %s", loginTimeout))
	defer cancel()
	return s.start(ctx, args, func(cmd *exec.Cmd) {
		// The ssh for a jump host does not inherit BatchMode, so it must find no terminal and no
		// dialog. Its own session also keeps Ctrl-C from ssh.
		cmd.Env = append(os.Environ(), "SSH_ASKPASS_REQUIRE=never")
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	})
}

// OpenOnTerminal is like Open, but ssh may ask for a password or about a host key, for as long as that takes.
func (s Server) OpenOnTerminal(ctx context.Context) (io.ReadWriteCloser, error) {
	args, err := s.commandLine()
	if err != nil {
		return nil, err
	}
	// ssh must share the terminal, but outlive Ctrl-C, after which a command may still cancel its
	// work on the relay. The shell only makes it ignore the signal, and does not interpret args.
	args = append([]string{"/bin/sh", "-c", `trap '' INT; exec "$@"`, "sh"}, args...)
	return s.start(ctx, args, func(cmd *exec.Cmd) {
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // a prompt then restores the terminal
	})
}

func (s Server) commandLine(more ...string) ([]string, error) {
	a, err := parseDestination(s.Destination)
	if err = cmp.Or(err, s.Check()); err != nil {
		return nil, errkind.Usage(err)
	}
	program, err := exec.LookPath("ssh")
	if err != nil {
		return nil, fmt.Errorf("%v: install OpenSSH's client", err)
	}
	args := append(append([]string{program}, options...), more...)
	if a.port != "" {
		args = append(args, "-p", a.port)
	}
	return append(args, "--", a.login(a.host), s.remoteCommand()), nil
}

// start runs ssh, and waits for the greeting.
func (s Server) start(ctx context.Context, args []string, configure func(*exec.Cmd)) (io.ReadWriteCloser, error) {
	p, err := startProcess(args, configure)
	if err != nil {
		return nil, fmt.Errorf("run ssh: %w", err)
	}
	keepRunning := context.AfterFunc(ctx, p.stop)
	printed, err := p.skipToGreeting()
	if err == nil && keepRunning() {
		return p, nil
	}
	if errors.Is(err, io.EOF) {
		<-p.exited // for its own exit code
	}
	keepRunning()
	if err := p.Close(); err != nil {
		return nil, err
	}
	message := cmp.Or(summarise(p.stderr.text), summarise(printed), "no message")
	switch {
	case ctx.Err() != nil:
		return nil, fmt.Errorf("%w (%s)", context.Cause(ctx), message)
	case !errors.Is(err, io.EOF):
		return nil, err
	}
	return nil, s.explainExit(p.cmd.ProcessState, message)
}

// explainExit returns the error for an ssh that ended before the greeting.
func (s Server) explainExit(state *os.ProcessState, message string) error {
	switch code := state.ExitCode(); {
	case code == exitSSHFailed:
		return fmt.Errorf("ssh failed (%s): check that you can log in with ssh, without a prompt if this is a script or the TUI", message)
	case code == exitNotFound:
		return fmt.Errorf("a program is missing on the server (%s): install it in the PATH that ssh commands get", message)
	case code == exitUsage:
		return errors.New("agentmbx on the server is too old for SSH contexts: upgrade it to 0.13.0 or later")
	case code == exitSudoFailed && s.Sudo:
		return errkind.Refused(fmt.Errorf("sudo did not run agentmbx on the server (%s): it must be in sudo's PATH, and allowed without a password", message))
	}
	return fmt.Errorf("the login ended with %s and did not start agentmbx (%s): check the user's shell, login scripts and any forced command", state, message)
}

// summarise returns the end of a program's output as one printable line.
func summarise(output []byte) string {
	text := strings.Join(strings.Fields(string(output)), " ")
	if len(text) > maxMessage {
		text = "…" + text[len(text)-maxMessage:]
	}
	return display.Line(strings.ToValidUTF8(text, ""))
}

// process is a running ssh, as a stream.
type process struct {
	*bufio.Reader // of stdout
	io.Writer     // stdin

	cmd    *exec.Cmd
	stderr lastOutput // complete once exited is closed
	exited chan struct{}
	stop   func() // ends ssh, and any Read or Write

	closeErr error // set by stop
}

func startProcess(args []string, configure func(*exec.Cmd)) (*process, error) {
	// With exec's own pipes, Wait would discard the output that has not been read.
	childIn, stdin, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer childIn.Close()
	stdout, childOut, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, stdin.Close())
	}
	defer childOut.Close()

	running, terminate := context.WithCancel(context.Background())
	cmd := exec.CommandContext(running, args[0], args[1:]...)
	p := &process{Reader: bufio.NewReader(stdout), Writer: stdin, cmd: cmd, exited: make(chan struct{})}
	p.stop = sync.OnceFunc(func() {
		terminate()
		p.closeErr = errors.Join(stdin.Close(), stdout.Close())
	})
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = childIn, childOut, &p.stderr, exitTimeout
	configure(cmd)
	if err := cmd.Start(); err != nil {
		p.stop()
		return nil, errors.Join(err, p.closeErr)
	}
	go func() {
		defer close(p.exited)
		_ = cmd.Wait() // start reports ProcessState, and a later exit ends the stream
	}()
	return p, nil
}

// skipToGreeting reads up to the end of the greeting. After an error, it returns what it has read.
func (p *process) skipToGreeting() (printed []byte, _ error) {
	for !bytes.HasSuffix(printed, []byte(Greeting)) {
		if len(printed) > maxLoginOutput {
			return printed, fmt.Errorf("a login script on the server printed more than %s: make it print only on a terminal", display.Size(maxLoginOutput))
		}
		b, err := p.ReadByte()
		if err != nil {
			return printed, err
		}
		printed = append(printed, b)
	}
	return nil, nil
}

// Close ends ssh and waits for it. It may be called more than once.
func (p *process) Close() error {
	p.stop()
	<-p.exited
	return p.closeErr
}

// lastOutput keeps the end of what is written to it.
type lastOutput struct{ text []byte }

func (o *lastOutput) Write(b []byte) (int, error) {
	o.text = append(o.text, b...)
	o.text = o.text[max(0, len(o.text)-4*maxMessage):]
	return len(b), nil
}
