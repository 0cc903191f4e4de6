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
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// commandDiesWithWorker is whether the system kills a command when its worker dies.
const commandDiesWithWorker = true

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
// container whose first process collects no orphans, it stays that way.
func isZombie(pid int) bool {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	return err == nil && bytes.Contains(status, []byte("\nState:\tZ")) && bytes.Contains(status, []byte("\nThreads:\t1\n"))
}

// findExitedChild returns the ID of a child that has exited, or 0 if there is none. It does not collect it.
func findExitedChild() (int, error) {
	type childInfo struct { // the start of siginfo_t, whose union x/sys does not export
		_   [3]int32
		_   [0]uintptr // the union's alignment
		pid int32
	}
	var info unix.Siginfo
	err := unix.Waitid(unix.P_ALL, 0, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
	if errors.Is(err, unix.ECHILD) {
		return 0, nil
	}
	return int((*childInfo)(unsafe.Pointer(&info)).pid), err
}

// isSuspended reports whether a signal such as that of Ctrl-Z has stopped a process.
func isSuspended(pid int) bool {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	return err == nil && bytes.Contains(status, []byte("\nState:\tT"))
}

// printProcessClock is processClock as a shell command.
const printProcessClock = "cut -d ' ' -f 22 /proc/self/stat"

// processClock returns the time in the unit of startTime: hundredths of a second since the boot.
func processClock() (int64, error) {
	var now unix.Timespec
	err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now)
	return now.Nano() / int64(10*time.Millisecond), err
}

func startTime(pid int) (int64, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	return parseStartTime(stat)
}

// parseStartTime returns field 22 of /proc/PID/stat. Field 2 is a name in brackets, which may have any character.
func parseStartTime(stat []byte) (int64, error) {
	const index = 22 - 3
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) <= index {
		return 0, errors.New("/proc has no start time for the process")
	}
	return strconv.ParseInt(string(fields[index]), 10, 64)
}

// systemID identifies the boot and the PID namespace, outside which process IDs and start times mean nothing.
func systemID() (string, error) {
	boot, errBoot := os.ReadFile("/proc/sys/kernel/random/boot_id")
	namespace, errNamespace := os.Readlink("/proc/self/ns/pid")
	if err := errors.Join(errBoot, errNamespace); err != nil {
		return "", err
	}
	return string(bytes.TrimSpace(boot)) + " " + namespace, nil
}

// hasVariable reports whether the process was started with a NAME=VALUE. It is false if that cannot be read.
func (p process) hasVariable(variable string) bool {
	environment, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", p.pid))
	return err == nil && slices.Contains(strings.Split(string(environment), "\x00"), variable)
}
