// Package compat checks that the working tree is compatible with the last release.
// It builds both and compares their types and their behaviour. Run it with make compat.
package compat

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

const releaseCommit = "74d8a6326e1cc60fba6088fe65dbd98c26e75ad4"

// A build is one version of agentmbx: its source tree and its binary.
type build struct{ name, source, binary string }

var release, current build

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "compat")
	if err == nil {
		err = buildBoth(dir)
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

func buildBoth(dir string) error {
	release = build{"release", filepath.Join(dir, "source"), filepath.Join(dir, "release")}
	current = build{"current", "../..", filepath.Join(dir, "current")}
	archive := filepath.Join(dir, "source.tar")
	if err := tool(current.source, "git", "archive", "--prefix=source/", "-o", archive, releaseCommit); err != nil {
		return fmt.Errorf("read the release from git history (in a shallow clone, run git fetch --unshallow): %w", err)
	}
	if err := tool(dir, "tar", "-xf", archive); err != nil {
		return err
	}
	for _, b := range []build{release, current} {
		// With -trimpath, the build cache does not depend on the temporary directory.
		if err := tool(b.source, "go", "build", "-trimpath", "-buildvcs=false", "-o", b.binary, "./cmd/agentmbx"); err != nil {
			return err
		}
	}
	return nil
}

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

// requireKept reports everything that list finds in the release but not in the current
// build. The release must have at least minimum entries, so a broken list cannot pass.
func requireKept(t *testing.T, minimum int, list func(build) set) {
	t.Helper()
	released := list(release)
	t.Logf("the release has %d entries", len(released))
	if len(released) < minimum {
		t.Fatalf("want at least %d", minimum)
	}
	for _, name := range released.without(list(current)) {
		t.Errorf("removed or changed: %s", name)
	}
}
