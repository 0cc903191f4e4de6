//go:build linux

package powercut

import (
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
)

// A fault acts on the calls that match a pattern, such as "^fsync .*-wal$".
type fault struct {
	pattern string
	skip    int           // matching calls that succeed first
	times   int           // how many calls fail; 0 means one
	errno   syscall.Errno // errKilled kills every process instead
	only    *process      // if set, calls of other processes do not match
	except  *process      // if set, its calls do not match
	stall   func()        // if set, runs before the call

	mu         sync.Mutex
	match      *regexp.Regexp
	matched    []call
	victim     *process // the process that made the first failed call
	removedWAL bool     // the victim then removed the WAL of that call's database
	disarmed   bool
}

// inject replaces the machine's fault.
func (m *machine) inject(f *fault) *fault {
	f.match = regexp.MustCompile(f.pattern)
	if f.errno == errKilled {
		m.note("kill at call %d of %q", f.skip+1, f.pattern)
	} else if f.errno != 0 {
		m.note("%q from call %d of %q, %d times", f.errno, f.skip+1, f.pattern, max(f.times, 1))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = f
	return f
}

func (m *machine) diskError() syscall.Errno { return pick(m.random, syscall.EIO, syscall.ENOSPC) }

// intercept is called by the file system's goroutines.
func (m *machine) intercept(c call) syscall.Errno {
	m.mu.Lock()
	f, processes := m.fault, m.processes
	m.mu.Unlock()
	if f == nil || !f.record(c, processes) {
		return 0
	}
	if f.stall != nil {
		f.stall()
	}
	if f.errno == errKilled {
		m.killAll()
	}
	return f.errno
}

// record counts a call, and reports whether the fault acts on it.
func (f *fault) record(c call, processes []*process) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.victim != nil && c.verb == "remove" && c.path == walOf(f.matched[f.skip].path) && f.victim.made(c) {
		f.removedWAL = true
	}
	switch {
	case f.disarmed, !f.match.MatchString(c.String()):
		return false
	case f.only != nil && !f.only.made(c), f.except != nil && f.except.made(c):
		return false
	}
	n := len(f.matched) - f.skip
	f.matched = append(f.matched, c)
	if n == 0 {
		if i := slices.IndexFunc(processes, func(p *process) bool { return p.made(c) }); i >= 0 {
			f.victim = processes[i]
		}
	}
	return 0 <= n && n < max(f.times, 1)
}

// disarm lets all further calls succeed.
func (f *fault) disarm() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.disarmed = true
}

func (f *fault) calls() []call {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.matched)
}

func (f *fault) hit() bool { return len(f.calls()) > f.skip }

func walOf(path string) string { return strings.TrimSuffix(path, "-wal") + "-wal" }

var (
	databaseSync   = regexp.MustCompile(`^fsync .*/(relay|host)\.db(-wal)?$`)
	startRetried   = regexp.MustCompile(`(the relay cannot start; it keeps retrying)`)
	storeAbandoned = regexp.MustCompile(`(the replaced store could not be (read|written))`)
	syncMessage    = regexp.MustCompile(`(input/output error|I/O error|no space left on device|not enough disk space|disk is full)`)
)

// requireExit checks the rule for a failed sync of a database or its WAL: the process
// reports the cause, keeps the WAL and exits with an error.
func (m *machine) requireExit(f *fault) {
	m.Helper()
	failed := f.calls()[f.skip]
	if f.errno == errKilled || !databaseSync.MatchString(failed.String()) {
		return
	}
	if f.victim.commandLine() == serve && strings.Contains(failed.path, "/restore.partial/") {
		if !f.victim.running() || m.lastProcess().find(syncMessage) == "" {
			m.Errorf("after a failed %s: want a running relay and the cause; got %s\n%s", failed, f.victim, m.lastProcess())
		}
		return // the relay discards the copy, and keeps its store
	}
	m.await("the end of "+f.victim.commandLine(), func() bool { return !f.victim.running() || f.closedStore() })
	if f.closedStore() {
		return
	}
	code := f.victim.wait()
	if code <= 0 || f.victim.find(syncMessage) == "" {
		m.Errorf("after a failed %s: want an error exit that names the cause; got %s", failed, f.victim)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.removedWAL {
		m.Errorf("after a failed %s: %s removed the WAL", failed, f.victim.commandLine())
	}
}

// closedStore reports whether the victim has closed the failing store, and so need not exit. A
// relay that starts on a full disk then retries, and a restore warns and replaces the store.
func (f *fault) closedStore() bool {
	retries := f.errno == syscall.ENOSPC && f.victim.find(startRetried) != ""
	return retries || f.victim.find(storeAbandoned) != ""
}
