// Testrun selects tests by the kinds that they declare, and records which of them ran.
// It runs in its own folder, and takes packages relative to the repository's root:
//
//	go -C .ci/testrun run . test [-C MODULE] [-kinds EXPR] ARG...  run go test ARG...
//	go -C .ci/testrun run . list EXPR                              print tests and their kinds
//	go -C .ci/testrun run . slowest REPORT                         print the slowest tests
//	go -C .ci/testrun run . audit [-allow-skips] REPORT...         fail if a test never ran
//
// EXPR has the syntax of a build constraint, as in "race && !crash". If MBX_TEST_REPORT
// names a file, the test command appends its results to it.
package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

var errUsage = errors.New("usage: testrun test|list|slowest|audit ARG; see go doc")

func main() {
	if err := run("../..", os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "testrun:", err)
		os.Exit(1)
	}
}

func run(root string, args []string, out io.Writer) error {
	if len(args) < 2 {
		return errUsage
	}
	switch command, args := args[0], args[1:]; command {
	case "test":
		return goTest(root, args, out)
	case "list":
		return list(root, args[0], out)
	case "slowest":
		return printSlowest(args, out)
	case "audit":
		if args[0] == "-allow-skips" {
			return audit(root, args[1:], true, out)
		}
		return audit(root, args, false, out)
	}
	return errUsage
}

func list(root, kinds string, out io.Writer) error {
	matches, err := parseKinds(kinds)
	if err != nil {
		return err
	}
	tests, err := scan(root)
	if err != nil {
		return err
	}
	for _, t := range tests {
		if matches(t) {
			fmt.Fprintln(out, t.dir, t.name, strings.Join(slices.Sorted(maps.Keys(t.kinds)), ","))
		}
	}
	return nil
}

func goTest(root string, args []string, out io.Writer) (err error) {
	module, args := cutFlag(args, "-C")
	kinds, args := cutFlag(args, "-kinds")
	var skippedScripts []string
	if kinds != "" {
		if args, skippedScripts, err = selectTests(root, filepath.Clean(module), kinds, args); err != nil {
			return err
		}
	}
	cmd := exec.Command(cmp.Or(os.Getenv("GO"), "go"), "test", "-trimpath", "-vet=off")
	cmd.Dir, cmd.Stderr = filepath.Join(root, module), os.Stderr
	cmd.Env = append(cmd.Environ(), "MBX_TEST_SKIP_SCRIPTS="+strings.Join(skippedScripts, " "))
	if report := os.Getenv("MBX_TEST_REPORT"); report != "" {
		cmd.Args = slices.Concat(cmd.Args, []string{"-json"}, args)
		return record(cmd, report, out)
	}
	cmd.Args, cmd.Stdout = append(cmd.Args, args...), out
	return cmd.Run()
}

// cutFlag returns the argument that follows name, and args without the two.
func cutFlag(args []string, name string) (value string, rest []string) {
	i := slices.Index(args, name)
	if i < 0 || i == len(args)-1 {
		return "", args
	}
	return args[i+1], slices.Concat(args[:i], args[i+2:])
}
