package testkit

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
)

const mainPackage = "github.com/agentmbx/agentmbx/cmd/agentmbx"

// programDir holds the binary, if Program had to build one.
var programDir string

// Program returns the path of the agentmbx binary: MBX_TEST_BINARY, which the
// Makefile's targets set, or else one build of the working tree for all tests.
// A package that calls it calls RemoveProgram at the end of its TestMain.
//
// Under the race detector it skips the test, because the detector would not see
// the other process. make race-program puts the detector into the binary instead.
func Program(t testing.TB) string {
	t.Helper()
	if RaceDetector {
		t.Skip("runs the real program, which the race detector does not see: it runs without")
	}
	// Go's test cache records this variable. .ci/test puts the binary's checksum
	// into the path, so a result is never reused for another program.
	if path := os.Getenv("MBX_TEST_BINARY"); path != "" {
		return path
	}
	path, err := buildProgram()
	NoError(t, err)
	return path
}

// RemoveProgram removes the binary that Program built, if any.
func RemoveProgram() {
	if err := os.RemoveAll(programDir); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
}

var buildProgram = sync.OnceValues(func() (path string, err error) {
	if err := dependOnSource(); err != nil {
		return "", err
	}
	if programDir, err = os.MkdirTemp("", "agentmbx-test-"); err != nil {
		return "", err
	}
	path = filepath.Join(programDir, "agentmbx")
	_, err = runGo("build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", path, mainPackage)
	return path, err
})

// dependOnSource makes Go's test cache, which records the files that a test
// inspects, discard the result when the program's source changes.
func dependOnSource() error {
	const format = `{{if and .Module .Module.Main}}{{println .Module.GoMod}}{{println .Dir}}` +
		`{{range .GoFiles}}{{$.Dir}}/{{println .}}{{end}}{{range .EmbedFiles}}{{$.Dir}}/{{println .}}{{end}}{{end}}`
	paths, err := runGo("list", "-deps", "-f", format, mainPackage)
	if err != nil {
		return err
	}
	for path := range strings.Lines(paths) {
		if _, err := os.Stat(strings.TrimSuffix(path, "\n")); err != nil {
			return err
		}
	}
	return nil
}

func runGo(args ...string) (stdout string, err error) {
	var stderr strings.Builder
	cmd := exec.Command("go", args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "CGO_ENABLED=0"), &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", args[0], err, &stderr)
	}
	return string(out), nil
}

var slowNotice = regexp.MustCompile(`(?m)^waiting for (mail for|a reply to|a response from|another process|standard input|the running \S+ job).*\n`)

// WithoutSlowNotices removes from a command's output the lines that it prints only if
// something takes long, as anything can on a busy machine.
func WithoutSlowNotices(output string) string { return slowNotice.ReplaceAllString(output, "") }
