package compat

//test:file api

import (
	"go/constant"
	"go/types"
	"regexp"
	"slices"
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

// testSupport lists the packages that are public only because the tests of several top-level
// folders import them. They are not part of the API. Never add a package that a release has
// offered as API, such as storetest.
var testSupport = []string{module + "/relay/testkit", module + "/relay/safefile/sharetest"}

func importable(p *packages.Package) bool {
	return p.Name != "main" && len(p.GoFiles) > 0 && !isInternal(p.PkgPath) && !slices.Contains(testSupport, p.PkgPath)
}

func isInternal(path string) bool { return strings.Contains(path+"/", "/internal/") }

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
	api := func(b build) (public []*types.Package) {
		for _, p := range load(t, b) {
			if importable(p) {
				public = append(public, p.Types)
			}
		}
		return public
	}
	for _, release := range releases {
		for _, change := range incompatibleChanges(api(release), api(current)) {
			t.Errorf("since %s: %s", release.name, change)
		}
	}
}

// incompatibleChanges compares the importable packages of two versions. It returns the
// changes that can break a program.
func incompatibleChanges(released, changed []*types.Package) []string {
	before, after := flatten(released), flatten(changed)
	changes := mergedTypes(before, after)
	for _, c := range apidiff.Changes(before, after).Changes {
		if !c.Compatible && !versionChange.MatchString(c.Message) {
			changes = append(changes, c.Message)
		}
	}
	for i := range changes {
		changes[i] = strings.ReplaceAll(changes[i], exportMark, "")
	}
	return changes
}

// mergedTypes reports two types that have become aliases of one. apidiff accepts that, but a
// type switch with a case for each no longer compiles.
func mergedTypes(before, after *types.Package) (changes []string) {
	names := map[types.Type]string{}
	for _, name := range before.Scope().Names() {
		released, ok := before.Scope().Lookup(name).(*types.TypeName)
		changed, kept := after.Scope().Lookup(name).(*types.TypeName)
		if !ok || !kept {
			continue
		}
		typ := types.Unalias(changed.Type())
		if other, found := names[typ]; !found {
			names[typ] = name
		} else if !types.Identical(released.Type(), before.Scope().Lookup(other).Type()) {
			changes = append(changes, name+": now the same type as "+other)
		}
	}
	return changes
}
