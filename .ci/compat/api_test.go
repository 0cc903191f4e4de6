package compat

import (
	"go/constant"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

const module = "github.com/agentmbx/agentmbx"

// loaded caches the results of load. Tests that use it must not run in parallel.
var loaded = map[build][]*packages.Package{}

// load type-checks every package of a build, without its tests.
func load(t *testing.T, b build) []*packages.Package {
	if loaded[b] == nil {
		config := &packages.Config{Dir: b.source, Mode: packages.LoadSyntax, BuildFlags: b.compileFlags()}
		pkgs, err := packages.Load(config, "./...")
		check(t, err)
		if len(pkgs) == 0 || packages.PrintErrors(pkgs) > 0 {
			t.Fatalf("the %s tree does not type-check", b.name)
		}
		loaded[b] = pkgs
	}
	return loaded[b]
}

func importable(p *packages.Package) bool {
	return p.Name != "main" && len(p.GoFiles) > 0 && !strings.Contains(p.PkgPath+"/", "/internal/")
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

// versionChange matches the only incompatible change that is allowed.
var versionChange = regexp.MustCompile(`^\S+\.(Schema)?Version: value changed `)

func TestGoAPI(t *testing.T) {
	api := func(b build) *apidiff.Module {
		m := &apidiff.Module{Path: module}
		for _, p := range load(t, b) {
			if importable(p) {
				m.Packages = append(m.Packages, p.Types)
			}
		}
		return m
	}
	for _, release := range releases {
		for _, c := range apidiff.ModuleChanges(api(release), api(current)).Changes {
			if !c.Compatible && !versionChange.MatchString(c.Message) {
				t.Errorf("since %s: %s", release.name, c.Message)
			}
		}
	}
}
