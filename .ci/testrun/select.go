package main

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// selectTests rewrites the arguments of go test, so that it runs the tests of these kinds.
// The packages must come last. Those without such a test are removed, which saves linking them.
func selectTests(root, module, kinds string, args []string) (newArgs, skippedScripts []string, err error) {
	matches, err := parseKinds(kinds)
	if err != nil {
		return nil, nil, err
	}
	tests, err := scan(root)
	if err != nil {
		return nil, nil, err
	}
	alsoSkip, args := cutFlag(args, "-skip")
	flags, patterns := splitPackages(args)

	var packages []string
	selected := set{}
	for _, pattern := range patterns {
		for _, t := range tests {
			if !t.isIn(module, pattern) || !matches(t) {
				continue
			}
			selected[t.name] = true
			if !slices.Contains(packages, t.importPath) {
				packages = append(packages, t.importPath)
			}
		}
	}
	if len(packages) == 0 {
		return nil, nil, fmt.Errorf("no test in %s matches %q", strings.Join(patterns, " "), kinds)
	}

	// go test has one -skip for all packages, so a test also runs if one of the same name is
	// selected. Unlike -run, the flag stays the same when a selected test is added, and so
	// Go's cached results stay valid.
	skipped := set{}
	for _, t := range tests {
		if selected[t.name] || !slices.Contains(packages, t.importPath) {
			continue
		}
		if script, ok := strings.CutPrefix(t.name, scriptsTest+"/"); ok {
			skippedScripts = append(skippedScripts, script)
		} else {
			skipped[t.name] = true
		}
	}
	// Package testing caches only one expression. With a second one for the scripts, it would
	// compile this long one again for every subtest.
	skip := "^(" + strings.Join(slices.Sorted(maps.Keys(skipped)), "|") + ")$"
	if alsoSkip != "" {
		skip = alsoSkip + "|" + skip
	}
	return slices.Concat(packages, []string{"-skip", skip}, flags), skippedScripts, nil
}

func splitPackages(args []string) (flags, patterns []string) {
	n := len(args)
	for n > 0 && strings.HasPrefix(args[n-1], "./") {
		n--
	}
	return args[:n], args[n:]
}

// isIn reports whether a pattern such as ./relay/... in module matches the test's package.
func (t test) isIn(module, pattern string) bool {
	dir, recursive := strings.CutSuffix(pattern, "/...")
	dir = path.Join(module, dir)
	switch {
	case t.module != module:
		return false
	case recursive:
		return dir == "." || strings.HasPrefix(t.dir+"/", dir+"/")
	}
	return t.dir == dir
}
