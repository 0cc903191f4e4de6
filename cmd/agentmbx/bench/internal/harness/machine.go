package harness

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// disk is the file system that holds a directory.
type disk struct {
	device, fs, mount string
	memory            bool // writes to it are not durable and cost nothing
}

func (d disk) String() string { return fmt.Sprintf("%s (%s on %s)", d.fs, d.device, d.mount) }

// diskOf returns the mount that contains dir.
func diskOf(dir string) (disk, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return disk{}, err
	}
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return disk{device: "unknown device", fs: "unknown file system", mount: dir}, nil // not Linux
	}
	var d disk
	for line := range strings.Lines(string(mounts)) {
		f := strings.Fields(line)
		if len(f) < 3 {
			continue
		}
		mount := strings.ReplaceAll(f[1], `\040`, " ")
		rest, under := strings.CutPrefix(dir, strings.TrimSuffix(mount, "/"))
		atBoundary := rest == "" || rest[0] == '/'
		if under && atBoundary && len(mount) >= len(d.mount) { // a later mount hides an earlier one
			d = disk{device: f[0], fs: f[2], mount: mount}
		}
	}
	d.memory = d.fs == "tmpfs" || d.fs == "ramfs"
	return d, nil
}

// machine describes the hardware and the Go version.
func machine(d disk) string {
	cpu := "unknown processor"
	if info, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		for line := range strings.Lines(string(info)) {
			if k, v, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(k) == "model name" {
				cpu = strings.TrimSpace(v)
				break
			}
		}
	}
	return fmt.Sprintf("%d cores (%s), %s, %s/%s, %s", runtime.NumCPU(), cpu, runtime.Version(), runtime.GOOS, runtime.GOARCH, d)
}

// memoryOf returns the current and peak resident memory of a process, in bytes.
func memoryOf(pid int) (now, peak int64, err error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, 0, err
	}
	for line := range strings.Lines(string(status)) {
		f := strings.Fields(line)
		if len(f) < 2 {
			continue
		}
		n, _ := strconv.ParseInt(f[1], 10, 64)
		switch f[0] {
		case "VmRSS:":
			now = n << 10
		case "VmHWM:":
			peak = n << 10
		}
	}
	return now, peak, nil
}

// contextSwitchesOf returns the voluntary and involuntary context switches of all threads
// of a process.
func contextSwitchesOf(pid int) (sum int64, err error) {
	dir := fmt.Sprintf("/proc/%d/task", pid)
	threads, err := os.ReadDir(dir)
	if err != nil {
		return 0, err
	}
	for _, thread := range threads {
		status, err := os.ReadFile(filepath.Join(dir, thread.Name(), "status"))
		if err != nil {
			return 0, err
		}
		for line := range strings.Lines(string(status)) {
			if _, count, ok := strings.Cut(line, "voluntary_ctxt_switches:"); ok {
				n, err := strconv.ParseInt(strings.TrimSpace(count), 10, 64)
				if err != nil {
					return 0, err
				}
				sum += n
			}
		}
	}
	return sum, nil
}

// clockTick is the unit of times in /proc: a hundredth of a second on every
// Linux that Go runs on.
const clockTick = 10 * time.Millisecond

// cpuOf returns the CPU time that a process and its ended children have used.
func cpuOf(pid int) (time.Duration, error) {
	own, children, err := cpuTimesOf(pid)
	return own + children, err
}

// cpuTimesOf returns the CPU time of a process, and that of the children that it has waited for.
func cpuTimesOf(pid int) (own, children time.Duration, err error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, 0, err
	}
	f := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:])) // from field 3 on
	if len(f) < 15 {
		return 0, 0, fmt.Errorf("/proc/%d/stat is too short", pid)
	}
	var times [4]time.Duration // user and system time, of the process and then of its children
	for i := range times {
		ticks, err := strconv.ParseInt(f[11+i], 10, 64)
		if err != nil {
			return 0, 0, err
		}
		times[i] = time.Duration(ticks) * clockTick
	}
	return times[0] + times[1], times[2] + times[3], nil
}

// ownCPU returns the CPU time that this process has used.
func ownCPU() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // fails only for bad arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
