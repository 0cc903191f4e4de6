package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// stopDelay is how long a command's processes have to exit after SIGTERM, and to close its output after it has exited.
const stopDelay = 5 * time.Second

const envTaskID = "MBX_TASK_ID"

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
	cmd.Dir = w.Dir
	cmd.Env = append(cmd.Environ(), t.variables()...)
	recorded := make(chan struct{})
	cmd.Stdin, cmd.Stdout, cmd.Stderr = gatedReader{recorded, strings.NewReader(t.Body)}, out, w.stderr.writer
	cmd.SysProcAttr, cmd.WaitDelay = processAttributes(), stopDelay
	stopped := false
	var stopping sync.WaitGroup
	cmd.Cancel = func() error {
		stopped = true
		stopping.Go(func() { t.stopSession(session(cmd.Process.Pid)) })
		return nil
	}
	runtime.LockOSThread() // on Linux, the command is killed when the thread that started it ends
	defer runtime.UnlockOSThread()
	if err := t.start(cmd); err != nil {
		return t.describeStop(ctx, fmt.Errorf("cannot start the command: %w", err))
	}
	recordEnd := t.recordCommand()
	close(recorded) // no work may begin that the next worker could not find and stop
	defer t.publish()()
	err = w.reaper.awaitCommand(cmd)
	recordEnd()
	stopping.Wait()
	// At a shutdown, the command may get its signal just before the worker.
	if wasTerminated(cmd.ProcessState) && !stopped && backoff.Sleep(ctx, time.Second) != nil {
		stopped = true
		t.stopSession(t.session)
	}
	if stopped {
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

// start starts the command, and records its session in the task's lock file.
func (t *task) start(cmd *exec.Cmd) error {
	w := t.worker
	if err := w.CheckFolder(); err != nil { // it may have been replaced or deleted
		return err
	}
	if err := checkInterpreter(w.Dir, w.Command); err != nil { // an upgrade may have removed it
		return err
	}
	err := w.reaper.startCommand(cmd)
	if errors.Is(err, syscall.ENOEXEC) {
		return fmt.Errorf("%w: a script needs a first line such as #!/bin/sh, with no byte order mark before it", err)
	}
	if err != nil {
		return err
	}
	t.session = session(cmd.Process.Pid)
	if err := t.lock.write([]byte(strconv.Itoa(cmd.Process.Pid))); err != nil {
		t.log.Warn("cannot record the command's process, so its children would outlast this worker's death", "err", err)
	}
	return nil
}

// gatedReader reads nothing until open is closed.
type gatedReader struct {
	open   <-chan struct{}
	reader io.Reader
}

func (r gatedReader) Read(p []byte) (int, error) {
	<-r.open
	return r.reader.Read(p)
}

// publish lists the task in the worker's status, until withdraw is called.
func (t *task) publish() (withdraw func()) {
	running := RunningTask{ID: t.ID, From: t.From, Subject: t.Subject, StartedAt: t.worker.now()}
	t.worker.status.update(func(s *Status) { s.Running = append(s.Running, running) })
	return func() {
		t.worker.status.update(func(s *Status) {
			s.Running = slices.DeleteFunc(s.Running, func(other RunningTask) bool { return other.ID == t.ID })
		})
	}
}

func (t *task) stopSession(s session) {
	if s == 0 { // the time limit ended before the start
		return
	}
	if err := s.stop(); err != nil {
		t.log.Warn("cannot stop the command's processes", "err", err)
	}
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
		host.EnvAgent:      t.Mailbox,
		envTaskID:          t.ID,
		"MBX_TASK_FROM":    display.Line(t.From),
		"MBX_TASK_SUBJECT": display.Line(t.Subject),
		"MBX_TASK_THREAD":  display.Line(t.Thread),
		"MBX_TASK_KIND":    t.Kind,
		"MBX_TASK_ATTEMPT": strconv.Itoa(t.attempt()),
	} {
		list = append(list, name+"="+value)
	}
	return list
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
