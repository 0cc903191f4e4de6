package worker

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// commandDiesWithWorker is whether the system kills a command when its worker dies.
const commandDiesWithWorker = false

// processAttributes gives a command its own session, so that the worker can find all its processes
// and none can wait for a terminal.
func processAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }

func (s session) processes() (list []process, err error) {
	const zombie = 5 // SZOMB in sys/proc.h
	all, err := unix.SysctlKinfoProcSlice("kern.proc.all")
	for _, p := range all {
		pid := int(p.Proc.P_pid)
		if sid, err := unix.Getsid(pid); err == nil && pid > 0 && sid == int(s) && p.Proc.P_stat != zombie {
			list = append(list, process{pid, int(p.Eproc.Pgid)})
		}
	}
	return list, err
}

// findExitedChild is not needed on macOS, where launchd is always the first process.
func findExitedChild() (int, error) { return 0, errors.ErrUnsupported }

// isSuspended reports whether a signal such as that of Ctrl-Z has stopped a process.
func isSuspended(pid int) bool {
	const stopped = 4 // SSTOP in sys/proc.h
	p, err := unix.SysctlKinfoProc("kern.proc.pid", pid)
	return err == nil && p.Proc.P_stat == stopped
}

// printProcessClock is processClock as a shell command, rounded down to a second.
const printProcessClock = "date +%s000000"

// processClock returns the time in the unit of startTime: microseconds since 1970.
func processClock() (int64, error) { return time.Now().UnixMicro(), nil }

// startTime works for a zombie too, which kern.proc.pid includes.
func startTime(pid int) (int64, error) {
	p, err := unix.SysctlKinfoProc("kern.proc.pid", pid)
	if err != nil {
		return 0, err
	}
	return p.Proc.P_starttime.Nano() / int64(time.Microsecond), nil
}

// systemID identifies the boot, outside which process IDs mean nothing.
func systemID() (string, error) { return unix.Sysctl("kern.bootsessionuuid") }

// hasVariable reports whether the process was started with a NAME=VALUE. It is false if that cannot be read.
func (p process) hasVariable(variable string) bool {
	argsAndEnvironment, err := unix.SysctlRaw("kern.procargs2", p.pid)
	return err == nil && slices.Contains(strings.Split(string(argsAndEnvironment), "\x00"), variable)
}
