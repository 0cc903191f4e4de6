//go:build linux

package powercut

import (
	"fmt"
	"hash/crc64"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// waitLimit limits every wait. Only a broken program reaches it.
const waitLimit = 5 * time.Minute

// A machine has a disk and the processes that use it. Only the test's goroutine may call
// its methods, unless they say otherwise.
type machine struct {
	testing.TB
	random  *rand.Rand
	dir     string // holds the mount point, and files that a power cut does not affect
	env     []string
	disk    *disk
	unmount func() error
	events  []string // logged if the test fails

	mu        sync.Mutex
	processes []*process
	fault     *fault
}

func newMachine(t testing.TB) *machine {
	stream := crc64.Checksum([]byte(t.Name()), crc64.MakeTable(crc64.ISO))
	m := &machine{TB: t, random: rand.New(rand.NewPCG(uint64(seed), stream))}
	var err error
	m.dir, err = os.MkdirTemp("", "") // t.TempDir can be too long for a socket path
	m.check(err)
	m.check(os.Mkdir(m.path(""), 0o700))
	m.env = []string{"HOME=" + m.dir, "TMPDIR=" + m.dir, "MBX_RELAY_DIR=" + m.path(storeDir), "GOGC=400"}
	for _, limit := range []string{"PUSHES_PER_MINUTE", "ENROL_PER_MINUTE", "ROTATIONS_PER_DAY", "MAX_SENDER_ITEMS"} {
		m.env = append(m.env, "MBX_RELAY_LIMIT_"+limit+"=10000")
	}
	m.env = append(m.env, "MBX_RELAY_LIMIT_MAX_SENDER_BYTES=50MiB")
	m.env = append(m.env, testkit.DistantSchedules()...)
	m.boot(newDisk())
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("MBX_TEST_SEED=%d; the last events:\n%s", seed, strings.Join(m.events[max(len(m.events)-12, 0):], "\n"))
		}
		m.powerOff()
		m.check(os.RemoveAll(m.dir))
	})
	return m
}

func (m *machine) check(err error) {
	m.Helper()
	if err != nil {
		m.Fatalf("%v", err)
	}
}

// Fatalf repeats the start of its message after the events, where a shortened log still shows it.
func (m *machine) Fatalf(format string, args ...any) {
	m.Helper()
	m.note("FAILED: %.300q", fmt.Sprintf(format, args...))
	m.TB.Fatalf(format, args...)
}

func (m *machine) note(format string, args ...any) {
	m.events = append(m.events, fmt.Sprintf(format, args...))
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// await polls for a change in another process.
func (m *machine) await(what string, done func() bool) {
	m.Helper()
	for deadline := time.Now().Add(waitLimit); !done(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			m.Fatalf("timed out waiting for %s", what)
		}
	}
}

// path returns the absolute path of a file on the disk.
func (m *machine) path(name string) string { return filepath.Join(m.dir, "disk", name) }

func (m *machine) exists(pattern string) bool { return len(m.disk.glob(pattern)) > 0 }

// killAll kills every process. It may be called from any goroutine.
func (m *machine) killAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.processes {
		p.signal(syscall.SIGKILL)
	}
}

// crash kills every process, but leaves the page cache as it is.
func (m *machine) crash() {
	m.killAll()
	for _, p := range m.processes {
		p.wait()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.processes, m.fault = nil, nil
}

// powerOff kills every process and returns the disk with its unsynced changes.
func (m *machine) powerOff() *disk {
	m.crash()
	if unmount := m.unmount; unmount != nil {
		m.unmount = nil
		m.check(unmount())
	}
	return m.disk
}

// boot mounts d instead of the current disk.
func (m *machine) boot(d *disk) {
	m.powerOff()
	unmount, err := mount(m.path(""), d, m.intercept)
	m.check(err)
	m.disk, m.unmount = d, unmount
}

// bootAfterCut mounts what a power cut leaves of d.
func (m *machine) bootAfterCut(d *disk, o outcome) {
	m.note("power cut, keeping %s", o.description)
	m.boot(d.afterCut(o))
}

func (m *machine) cutPower(o outcome) { m.bootAfterCut(m.powerOff(), o) }

// useLargeDisk replaces the disk, which must be empty, with a large one.
func (m *machine) useLargeDisk() {
	d := m.powerOff().afterCut(keepAll)
	d.size = largeDisk
	m.boot(d)
}
