//go:build linux

package powercut

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
)

// insideVariable is set for the copy of the test binary that runs in a mount namespace.
const insideVariable = "MBX_POWERCUT_INSIDE"

var (
	binary = os.Getenv("MBX_TEST_BINARY")
	rounds = numberFromEnv("MBX_TORTURE_ROUNDS", 3)
	seed   = numberFromEnv("MBX_TEST_SEED", rand.IntN(1e9))

	errNoFUSE error // why no disk can be mounted
)

func numberFromEnv(name string, fallback int) int {
	n, err := strconv.Atoi(cmp.Or(os.Getenv(name), strconv.Itoa(fallback)))
	if err != nil || n < 0 {
		panic(name + " must be a whole number")
	}
	return n
}

// TestMain runs the tests in a child with its own mount namespace, so that not even a
// panic or a timeout leaves a mount behind.
func TestMain(m *testing.M) {
	if os.Getenv(insideVariable) != "" {
		errNoFUSE = probeFUSE()
		os.Exit(m.Run())
	}
	code, err := runInNamespace(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, "powercut:", err)
		code = 1
	}
	os.Exit(code)
}

func runInNamespace(m *testing.M) (code int, err error) {
	dir, err := os.MkdirTemp("", "cut")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if binary == "" {
		binary = filepath.Join(dir, "agentmbx")
		build := exec.Command("go", "build", "-C", "../..", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", binary, "./cmd/agentmbx")
		if out, err := build.CombinedOutput(); err != nil {
			return 0, fmt.Errorf("%s: %w\n%s", build, err, out)
		}
	}
	child := exec.Command(os.Args[0], os.Args[1:]...)
	child.Stdout, child.Stderr = os.Stdout, os.Stderr
	child.Env = append(os.Environ(), insideVariable+"=1", "TMPDIR="+dir, "MBX_TEST_BINARY="+binary)
	child.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if os.Getuid() != 0 { // other users may mount only as root of a user namespace
		child.SysProcAttr.Cloneflags = syscall.CLONE_NEWUSER
		child.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
		child.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
	}
	if err := child.Start(); err != nil {
		errNoFUSE = fmt.Errorf("create a mount namespace: %w", err)
		return m.Run(), nil
	}
	return 0, child.Wait()
}

func probeFUSE() error {
	dir, err := os.MkdirTemp("", "probe")
	if err != nil {
		return err
	}
	unmount, err := mount(dir, newDisk(), nil)
	if err != nil {
		return err
	}
	return unmount()
}

func requireFUSE(t *testing.T) {
	if errNoFUSE == nil {
		return
	}
	if os.Getenv("MBX_TEST_FUSE") == "required" {
		t.Fatalf("FUSE is required: %v", errNoFUSE)
	}
	t.Skipf("FUSE is unavailable: %v", errNoFUSE)
}

// repeat runs a scenario on a new machine, once for every three rounds.
func repeat(t *testing.T, name string, scenario func(*machine)) {
	requireFUSE(t)
	for i := range max((rounds+2)/3, 1) {
		t.Run(fmt.Sprintf("%s/%d", name, i), func(t *testing.T) {
			t.Parallel()
			scenario(newMachine(t))
		})
	}
}
