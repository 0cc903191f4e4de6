package worker

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// processAttributes gives a command its own session, so that the worker can find all its processes
// and none can wait for a terminal. The kernel kills the command if the worker dies.
func processAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
}

func (s session) processes() (list []process, err error) {
	entries, err := os.ReadDir("/proc")
	if err == nil && len(entries) == 0 {
		err = errors.New("/proc is not mounted")
	}
	for _, entry := range entries {
		pid, notProcess := strconv.Atoi(entry.Name())
		if notProcess != nil {
			continue
		}
		sid, errSession := unix.Getsid(pid)
		if errSession != nil || sid != int(s) { // it may have exited
			continue
		}
		if group, err := unix.Getpgid(pid); err == nil && !isZombie(pid) {
			list = append(list, process{pid, group})
		}
	}
	return list, err
}

// isZombie reports whether a process has exited, although its parent has not collected it. In a
// container without an init process, it stays that way.
func isZombie(pid int) bool {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	return err == nil && bytes.Contains(status, []byte("\nState:\tZ")) && bytes.Contains(status, []byte("\nThreads:\t1\n"))
}

// isSuspended reports whether a signal such as that of Ctrl-Z has stopped a process.
func isSuspended(pid int) bool {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	return err == nil && bytes.Contains(status, []byte("\nState:\tT"))
}

// hasVariable reports whether the process was started with a NAME=VALUE. It is false if that cannot be read.
func (p process) hasVariable(variable string) bool {
	environment, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", p.pid))
	return err == nil && slices.Contains(strings.Split(string(environment), "\x00"), variable)
}
