package main

import (
	"fmt"
	"go/build/constraint"
	"slices"
	"strings"
)

// knownKinds are explained in docs/develop/testing.md.
var knownKinds = []string{
	"api", "bucket", "child", "core", "crash", "gate", "norace", "race", "raceprogram", "realclock", "sized", "slow", "smoke",
}

// A test is a top-level test, fuzz target or example, or one script of TestScripts.
type test struct {
	module, dir string // relative to the repository's root
	importPath  string
	name        string
	kinds       set
}

type set map[string]bool

func checkKind(kind string) error {
	if !slices.Contains(knownKinds, kind) {
		return fmt.Errorf("unknown kind of test %q: choose from %s", kind, strings.Join(knownKinds, ", "))
	}
	return nil
}

// addKinds adds the kinds in words, which spaces separate.
func (s set) addKinds(words string) error {
	for kind := range strings.FieldsSeq(words) {
		if err := checkKind(kind); err != nil {
			return err
		}
		s[kind] = true
	}
	return nil
}

// parseKinds parses an expression such as "race && !crash".
func parseKinds(text string) (matches func(test) bool, err error) {
	expr, err := constraint.Parse("//go:build " + text)
	if err != nil {
		return nil, fmt.Errorf("kinds %q: %w", text, err)
	}
	for _, kind := range strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \t!&|()", r) }) {
		if err := checkKind(kind); err != nil {
			return nil, err
		}
	}
	return func(t test) bool {
		return expr.Eval(func(kind string) bool { return t.kinds[kind] })
	}, nil
}
