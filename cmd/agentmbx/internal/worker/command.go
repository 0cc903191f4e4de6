package worker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/display"
)

// stopDelay is how long a command has to exit after SIGTERM, and to close its output after it has exited.
const stopDelay = 5 * time.Second

var (
	errStopped  = errors.New("the command was stopped")
	errTimedOut = errors.New("the command timed out")
)

// runCommand runs the task's command. If that fails, it returns a sentence for the sender. An error
// means that the task was not finished: it is errStopped, or the command could not be started.
func (t *task) runCommand(ctx context.Context, out *output) (failure string, err error) {
	w := t.worker
	if w.Timeout > 0 {
		var cancel func()
		ctx, cancel = context.WithTimeoutCause(ctx, w.Timeout, errTimedOut)
		defer cancel()
	}
	cmd := exec.CommandContext(ctx, w.Command[0], w.Command[1:]...)
	cmd.Env = append(os.Environ(), t.variables()...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(t.Body), out, w.Stderr
	cmd.SysProcAttr, cmd.WaitDelay = processAttributes(), stopDelay
	stopped := false
	cmd.Cancel = func() error {
		stopped = true
		return signalGroup(cmd, syscall.SIGTERM)
	}
	runtime.LockOSThread() // on Linux, the command is killed when the thread that started it ends
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		if errors.Is(err, syscall.ENOEXEC) {
			err = fmt.Errorf("%w: a script needs a first line such as #!/bin/sh", err)
		}
		return t.describeStop(ctx, fmt.Errorf("cannot start the command: %w", err))
	}
	err = cmd.Wait()
	if wasTerminated(cmd.ProcessState) && !stopped {
		// At a shutdown, the command may get its signal just before the worker.
		stopped = backoff.Sleep(ctx, time.Second) != nil
	}
	if stopped {
		if err := signalGroup(cmd, syscall.SIGKILL); err != nil && !errors.Is(err, os.ErrProcessDone) {
			t.log.Warn("cannot kill the command's processes", "err", err)
		}
		return t.describeStop(ctx, errStopped)
	}
	if errors.Is(err, exec.ErrWaitDelay) {
		t.log.Warn("the command left a process with its output open: later output is not in the reply")
		return "", nil
	}
	if err != nil {
		return "The command failed: " + err.Error() + ".", nil
	}
	return "", nil
}

// describeStop is the result of runCommand for a command that did not run to its end.
func (t *task) describeStop(ctx context.Context, cause error) (failure string, err error) {
	switch why := context.Cause(ctx); {
	case why == nil:
		return "", cause
	case errors.Is(why, errTimedOut):
		return "The command was stopped at its time limit of " + display.Duration(t.worker.Timeout) + ".", nil
	case errors.Is(why, errOutputRefused):
		return "The command was stopped.", nil
	}
	return "", errStopped
}

// variables returns the environment that describes the task. A sender's text loses its control
// characters, because a NUL would keep the command from starting.
func (t *task) variables() []string {
	var list []string
	for name, value := range map[string]string{
		"MBX_HOME":         t.worker.Home,
		config.EnvAgent:    t.Mailbox,
		"MBX_TASK_ID":      t.ID,
		"MBX_TASK_FROM":    display.Line(t.From),
		"MBX_TASK_SUBJECT": display.Line(t.Subject),
		"MBX_TASK_THREAD":  display.Line(t.Thread),
		"MBX_TASK_KIND":    t.Kind,
		"MBX_TASK_ATTEMPT": strconv.Itoa(t.Claims),
	} {
		list = append(list, name+"="+value)
	}
	return list
}

// signalGroup signals a command and the processes that it has started.
func signalGroup(cmd *exec.Cmd, s syscall.Signal) error {
	err := syscall.Kill(-cmd.Process.Pid, s)
	if errors.Is(err, syscall.ESRCH) {
		return os.ErrProcessDone
	}
	return err
}

// wasTerminated reports whether SIGTERM ended a process, or a program that it ran as a shell.
func wasTerminated(p *os.ProcessState) bool {
	if p == nil {
		return false
	}
	status, ok := p.Sys().(syscall.WaitStatus)
	signalled := ok && status.Signal() == syscall.SIGTERM
	return signalled || p.ExitCode() == 128+int(syscall.SIGTERM)
}
