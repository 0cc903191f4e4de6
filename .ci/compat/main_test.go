// Package compat checks that the working tree is compatible with the latest release, and that it
// opens the stored data of every release. Run it with make compat.
package compat

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
)

// releaseCommit is the latest release. .ci/make/bench.mk and .ci/services/railway/run read this line.
const releaseCommit = "de03ba32002993181ebe4b0c1dcaa77cb10ff734"

// A build is one version of agentmbx: its source tree and its binary.
type build struct{ name, source, binary string }

var release, current build

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "compat")
	if err == nil {
		// Many tests wait for a relay's timers, so run more of them than there are processors.
		err = flag.Set("test.parallel", "8")
	}
	if err == nil {
		err = extractRelease(dir)
	}
	code := 1
	if err != nil {
		fmt.Fprintln(os.Stderr, "compat:", err)
	} else {
		code = m.Run()
	}
	os.RemoveAll(dir)
	os.Exit(code)
}

func extractRelease(dir string) error {
	current = build{"current", "../..", cmp.Or(os.Getenv("MBX_TEST_BINARY"), filepath.Join(dir, "current"))}
	release = build{"release", filepath.Join(dir, "source"), filepath.Join(dir, "release")}
	archive := filepath.Join(dir, "source.tar")
	if err := tool(current.source, "git", "archive", "--prefix=source/", "-o", archive, releaseCommit); err != nil {
		return fmt.Errorf("read the release from git history (in a shallow clone, run git fetch --unshallow): %w", err)
	}
	return tool(dir, "tar", "-xf", archive)
}

// trimPath is for every go command that compiles a build. The build cache then does not depend on
// the temporary directory, so both builds share the packages that have not changed.
const trimPath = "-trimpath"

// buildOnce builds both binaries together, so that no compiler competes with a running relay.
var buildOnce = sync.OnceValue(func() error {
	builds := []build{release}
	if os.Getenv("MBX_TEST_BINARY") == "" {
		builds = append(builds, current)
	}
	for _, b := range builds {
		if err := tool(b.source, "go", "build", trimPath, "-buildvcs=false", "-ldflags=-s -w", "-o", b.binary, "./cmd/agentmbx"); err != nil {
			return err
		}
	}
	return nil
})

func tool(dir, name string, args ...string) error {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(path...))
	check(t, err)
	return string(b)
}

type set map[string]bool

// without returns the sorted members of s that are not in other.
func (s set) without(other set) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s)), func(name string) bool { return other[name] })
}

// requireKept reports everything that list finds in the release but not in the current build.
// The release must have at least minimum entries, so a broken list cannot pass.
func requireKept(t *testing.T, minimum int, list func(build) set) {
	t.Helper()
	released := list(release)
	if len(released) < minimum {
		t.Fatalf("the release has %d entries; want at least %d", len(released), minimum)
	}
	requireIntended(t, released.without(list(current)))
}
