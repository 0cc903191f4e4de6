package compat

//test:file api

import (
	"go/constant"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"golang.org/x/tools/go/packages"
)

// loaded caches the results of load. Tests that use it must not run in parallel.
var loaded = map[build][]*packages.Package{}

// load type-checks every package of a build, without its tests.
func load(t *testing.T, b build) []*packages.Package {
	if loaded[b] == nil {
		config := &packages.Config{Dir: b.source, Mode: packages.LoadSyntax, BuildFlags: []string{trimPath}}
		pkgs, err := packages.Load(config, "./...")
		check(t, err)
		if len(pkgs) == 0 || packages.PrintErrors(pkgs) > 0 {
			t.Fatalf("the %s tree does not type-check", b.name)
		}
		loaded[b] = pkgs
	}
	return loaded[b]
}

// constants returns the string constants that match pattern, anywhere in a build.
func constants(t *testing.T, b build, pattern string) set {
	found, re := set{}, regexp.MustCompile(pattern)
	for _, p := range load(t, b) {
		for _, tv := range p.TypesInfo.Types {
			if tv.Value != nil && tv.Value.Kind() == constant.String && re.MatchString(constant.StringVal(tv.Value)) {
				found[constant.StringVal(tv.Value)] = true
			}
		}
	}
	return found
}

// TestGoAPI runs a program that uses the Go names that the manual points to.
func TestGoAPI(t *testing.T) {
	const want = "role ibex_app\nwritten 1\nwritten 0\nrefused PROHIBITED\n"
	program, err := filepath.Abs("testdata/producer/main.go")
	check(t, err)
	for _, b := range []build{release, current} {
		cmd := exec.Command("go", "run", trimPath, program, filepath.Join(t.TempDir(), "outbox.db"))
		cmd.Dir, cmd.Stderr = b.source, t.Output()
		if got, err := cmd.Output(); err != nil || string(got) != want {
			t.Errorf("the %s tree: got %q and %v; want %q", b.name, got, err, want)
		}
	}
}
