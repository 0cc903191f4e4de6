// Package compat checks that the working tree is compatible with every release.
// It compares their types and their behaviour. Run it with make compat.
//
// With MBX_COMPAT_RELEASES=latest, the only released binary that runs is the latest. Every
// release's source and stored data are still used.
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

// releaseCommit is the latest release. .ci/make/bench.mk reads this line.
const releaseCommit = "eaaec5b66a2b50ca1277380a594b36f28c3a4e1e"

var earlierCommits = []string{
	"74d8a6326e1cc60fba6088fe65dbd98c26e75ad4",
	"5955e4d21025156c0e492d14fb749c489f84226a",
	"72a94897e72d9ebc7555cc9f98e357600e82dd89",
	"fc46857dbf52144472ac3dde5e889f973e834589",
	"0b70b540416c76c8d2c0a64f138fbabb498b2a49",
}

// A build is one version of agentmbx: its source tree and its binary.
type build struct{ name, source, binary string }

var (
	releases        []build // oldest first
	latest, current build
	leftOut         []build // the releases whose binaries do not run
)

// Indexes of releases.
const (
	v060 = iota
	v070
	v080
	v090
	v0100
	v0110
)

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "compat")
	if err == nil {
		// Many tests wait for a relay's timers, so run more of them than there are processors.
		err = flag.Set("test.parallel", "8")
	}
	if err == nil {
		err = extractReleases(dir)
	}
	if err == nil {
		err = selectReleases(os.Getenv("MBX_COMPAT_RELEASES"))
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

func extractReleases(dir string) error {
	current = build{"current", "../..", cmp.Or(os.Getenv("MBX_TEST_BINARY"), filepath.Join(dir, "current"))}
	for _, commit := range append(earlierCommits, releaseCommit) {
		name := commit[:7]
		latest = build{name, filepath.Join(dir, name), filepath.Join(dir, name+".bin")}
		releases = append(releases, latest)
		archive := filepath.Join(dir, name+".tar")
		if err := tool(current.source, "git", "archive", "--prefix="+name+"/", "-o", archive, commit); err != nil {
			return fmt.Errorf("read release %s from git history (in a shallow clone, run git fetch --unshallow): %w", name, err)
		}
		if err := tool(dir, "tar", "-xf", archive); err != nil {
			return err
		}
	}
	return nil
}

func selectReleases(choice string) error {
	switch choice {
	case "", "all":
	case "latest":
		leftOut = releases[:len(releases)-1]
	default:
		return fmt.Errorf("MBX_COMPAT_RELEASES is %q: use all or latest", choice)
	}
	return nil
}

// selected returns the builds whose binaries may run.
func selected(builds []build) []build {
	return slices.DeleteFunc(slices.Clone(builds), func(b build) bool { return slices.Contains(leftOut, b) })
}

// requireBinary builds the binaries if necessary, and skips the test if this one is left out.
// A loop over releases must therefore use selected.
func requireBinary(t *testing.T, binary string) {
	t.Helper()
	for _, b := range leftOut {
		if b.binary == binary {
			t.Skipf("MBX_COMPAT_RELEASES=latest leaves out release %s", b.name)
		}
	}
	check(t, buildOnce())
}

// buildOnce builds all selected binaries together, so that no compiler competes with a running relay.
var buildOnce = sync.OnceValue(buildSelected)

func buildSelected() error {
	builds := selected(releases)
	if os.Getenv("MBX_TEST_BINARY") == "" {
		builds = append(builds, current)
	}
	for _, b := range builds {
		args := slices.Concat([]string{"build", "-buildvcs=false", "-ldflags=-s -w", "-o", b.binary}, b.compileFlags(), []string{"./cmd/agentmbx"})
		if err := tool(b.source, "go", args...); err != nil {
			return err
		}
	}
	return nil
}

// compileFlags returns the flags of every go command that compiles b, so that they share
// the build cache. With -trimpath, the cache does not depend on the temporary directory.
func (b build) compileFlags() []string {
	if b == current {
		return []string{"-trimpath"}
	}
	// Optimising a release's own packages takes longer than it saves.
	return []string{"-trimpath", "-gcflags=./...=-N -l -dwarf=false"}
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

// eachRelease runs test for each selected release, in parallel with each other and with other tests.
func eachRelease(t *testing.T, from []build, test func(t *testing.T, release build)) {
	t.Parallel()
	for _, release := range selected(from) {
		t.Run(release.name, func(t *testing.T) {
			t.Parallel()
			test(t, release)
		})
	}
}

type set map[string]bool

// without returns the sorted members of s that are not in other.
func (s set) without(other set) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s)), func(name string) bool { return other[name] })
}

// requireKept reports everything that list finds in one of the selected releases but not in the
// current build. Each must have at least minimum entries, so a broken list cannot pass.
func requireKept(t *testing.T, minimum int, list func(build) set) {
	t.Helper()
	requireKeptFrom(t, releases, minimum, list)
}

// requireKeptFrom is like requireKept, for a list that only some releases support.
func requireKeptFrom(t *testing.T, from []build, minimum int, list func(build) set) {
	t.Helper()
	compareLists(t, selected(from), minimum, list)
}

// requireKeptInSource is like requireKept, for a list that needs no binary. It covers every release.
func requireKeptInSource(t *testing.T, minimum int, list func(build) set) {
	t.Helper()
	compareLists(t, releases, minimum, list)
}

func compareLists(t *testing.T, from []build, minimum int, list func(build) set) {
	t.Helper()
	if len(from) == 0 {
		t.Fatal("no release to compare with")
	}
	released := set{}
	for _, b := range from {
		found := list(b)
		t.Logf("release %s has %d entries", b.name, len(found))
		if len(found) < minimum {
			t.Fatalf("want at least %d", minimum)
		}
		maps.Copy(released, found)
	}
	for _, name := range released.without(list(current)) {
		t.Errorf("removed or changed: %s", name)
	}
}
