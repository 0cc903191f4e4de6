package worker

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"syscall"
)

// A standby is a process that reads the commands' standard error once their worker has gone. Without
// a reader, SIGPIPE would kill a server that a task has detached. It starts with the worker, which
// may be killed at any time, and exits when the pipe has no writers. A nil standby does nothing.
type standby struct {
	cmd      *exec.Cmd
	lifeline io.Closer // its standard input, which the system closes if the worker dies
}

// standbyScript waits for the end of its standard input, writes the time to descriptor 4, and then copies
// descriptor 3. If the log fails, it discards the rest.
// It ignores SIGTERM, which may be sent to all the worker's children.
// A shell needs far less memory than a second agentmbx, and is not killed along with it by name.
// The script requires /bin/sh, cat and the program in printProcessClock.
const standbyScript = `trap '' TERM; read -r line; ` + printProcessClock + ` >&4; exec 4>&-; cat <&3 || exec cat <&3 >/dev/null`

// startStandby starts a standby that copies pipe to log, or discards the output if it must not keep log open.
func startStandby(pipe, log *os.File, death deathFile) (*standby, error) {
	cmd := exec.Command("/bin/sh", "-c", standbyScript, "copy-task-log")
	cmd.ExtraFiles = []*os.File{pipe, death.File}
	if mayStayOpen(log) {
		cmd.Stdout = log
	}
	// It may live long, so it keeps neither the worker's folder nor its variables, nor its terminal's signals.
	cmd.Dir, cmd.Env = "/", []string{"PATH=/usr/bin:/bin:" + os.Getenv("PATH")}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	lifeline, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("start a standby reader: %w", err)
	}
	return &standby{cmd, lifeline}, nil
}

// mayStayOpen reports whether log, which may be nil, is a file or a terminal. The reader of a pipe or a
// socket may be waiting for its end, as a shell does with a pipeline.
func mayStayOpen(log *os.File) bool {
	info, err := log.Stat()
	return err == nil && info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) == 0
}

// takeOver makes the standby start copying, and does not wait for it.
func (s *standby) takeOver() error {
	if s == nil {
		return nil
	}
	return errors.Join(s.lifeline.Close(), s.cmd.Process.Release())
}

// stop ends a standby that is not needed, and waits for it.
func (s *standby) stop() error {
	if s == nil {
		return nil
	}
	if err := s.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return errors.Join(err, s.takeOver()) // it then exits by itself
	}
	_, err := s.cmd.Process.Wait()
	if errors.Is(err, syscall.ECHILD) { // it was killed earlier, and the reaper has collected it
		err = nil
	}
	return errors.Join(err, s.lifeline.Close())
}
