package main

import (
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantText(t *testing.T, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("got:\n%s\nwant it to contain %q", got, part)
		}
	}
}

// newTree writes the module m with these files, and returns its folder.
func newTree(t *testing.T, files map[string]string) string {
	root := t.TempDir()
	check(t, os.WriteFile(filepath.Join(root, "go.mod"), []byte("module m\n\ngo 1.27\n"), 0o600))
	for name, text := range files {
		check(t, os.MkdirAll(filepath.Join(root, filepath.Dir(name)), 0o700))
		check(t, os.WriteFile(filepath.Join(root, name), []byte(text), 0o700))
	}
	return root
}

// call runs a command, and returns its output followed by any error.
func call(t *testing.T, root string, wantSuccess bool, args ...string) string {
	t.Helper()
	var out strings.Builder
	err := run(root, args, &out)
	if (err == nil) != wantSuccess {
		t.Fatalf("%q: got error %v after:\n%s", args, err, &out)
	}
	if err != nil {
		out.WriteString(err.Error())
	}
	return out.String()
}

// newReport makes the following commands write to a new report.
func newReport(t *testing.T) string {
	report := filepath.Join(t.TempDir(), "report")
	t.Setenv("MBX_TEST_REPORT", report)
	return report
}

const header = "package a\nimport \"testing\"\n"

// The scan also checks every directive in the repository.
func TestEveryKindIsUsedAndDocumented(t *testing.T) {
	tests, err := scan("../..")
	check(t, err)
	page, err := os.ReadFile("../../docs/develop/testing.md")
	check(t, err)
	for _, kind := range knownKinds {
		if !slices.ContainsFunc(tests, func(t test) bool { return t.kinds[kind] }) {
			t.Errorf("no test is of the kind %s", kind)
		}
		if !strings.Contains(string(page), "| `"+kind+"` |") {
			t.Errorf("docs/develop/testing.md lacks the kind %s", kind)
		}
	}
}

func TestDeclaredAndInferredKinds(t *testing.T) {
	root := newTree(t, map[string]string{
		"a/a_test.go": header + `import kit "m/testkit"
func TestCrashInNameOnly(t *testing.T) {}
// Text.
//
//test:crash smoke
func TestOwn(t *testing.T) {}
func TestGoroutine(t *testing.T) { go t.Log() }
type rig struct{}
func (r *rig) rounds() bool { return kit.Few() }
var newRig = func() *rig { return nil }
func TestThroughHelpers(t *testing.T) { newRig().rounds() }
func TestDetector(t *testing.T) { _ = kit.RaceDetector }
func Example() {}`,
		"a/b_test.go":    header + "//test:package slow\n\n//test:file bucket\n\nfunc FuzzFile(f *testing.F) {}",
		"a/b/b_test.go":  "//go:build integration\n\n" + header + "func TestBelow(t *testing.T) {}",
		"testkit/few.go": header + "func Few() bool { return testing.Short() }",
	})
	want := `a TestCrashInNameOnly slow
a TestOwn crash,slow,smoke
a TestGoroutine race,slow
a TestThroughHelpers sized,slow
a TestDetector sized,slow
a FuzzFile bucket,slow
` + "a/b TestBelow \n"
	if got := call(t, root, true, "list", "!child"); got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
}

func TestMistakesInKindsAreRefused(t *testing.T) {
	for _, c := range []struct{ directive, kinds, want string }{
		{"//test:slwo", "slow", `a_test.go: unknown kind of test "slwo"`},
		{"//test:slow\n", "slow", "line 3: the directive is not directly above a test"},
		{"", "!slwo", `unknown kind of test "slwo"`},
		{"", "slow &&", `kinds "slow &&"`},
		{"", "slow", `no test in ./... matches "slow"`},
	} {
		root := newTree(t, map[string]string{"a_test.go": header + c.directive + "\nfunc TestA(t *testing.T) {}"})
		wantText(t, call(t, root, false, "test", "-kinds", c.kinds, "./..."), c.want)
	}
}

func TestAuditNamesWhatNoPassRan(t *testing.T) {
	root := newTree(t, map[string]string{
		"a/a_test.go": header + `import "os"
//test:slow
func TestSlow(t *testing.T) {}
//test:child
func TestChild(t *testing.T) { t.Skip() }
func TestSlowTable(t *testing.T) {
	t.Run("large", func(t *testing.T) { if testing.Short() { t.Skip("too large") } })
	t.Run("other", func(t *testing.T) { t.Attr("not-applicable", "why"); t.Skip() })
}
func TestScripts(t *testing.T) {
	for _, name := range []string{"one", "one_more"} {
		if name != os.Getenv("MBX_TEST_SKIP_SCRIPTS") { t.Run(name, func(*testing.T) {}) }
	}
}`,
		"a/testdata/script/one.txtar":      "# test:slow\n",
		"a/testdata/script/one_more.txtar": "",
	})
	report := newReport(t)
	wantText(t, call(t, root, true, "test", "-kinds", "!slow", "-short", "./..."), "ok  \tm/a")
	wantText(t, call(t, root, false, "audit", report),
		"no pass ran m/a TestSlow\n", "no pass ran m/a TestScripts/one\n", "skipped m/a TestSlowTable/large", "too large", "no pass: 3")
	wantText(t, call(t, root, false, "audit", "-allow-skips", report), "no pass: 2")

	call(t, root, true, "test", "-kinds", "slow || sized", "./a")
	wantText(t, call(t, root, true, "audit", report), "6 different tests")
}

func TestEveryFailureIsPrinted(t *testing.T) {
	root := newTree(t, map[string]string{
		"a/a_test.go": header + `
func TestGood(t *testing.T) { t.Log("chatter") }
func TestBad(t *testing.T) { t.Run("case", func(t *testing.T) { t.Error("wrong value") }) }
func TestPanic(t *testing.T) { go func() { panic("in a goroutine") }(); select {} }`,
		"b/b_test.go": header + "func TestBroken(t *testing.T) { misspelt() }",
	})
	newReport(t)
	got := call(t, root, false, "test", "./...")
	wantText(t, got, "wrong value", "--- FAIL: TestBad/case", "panic: in a goroutine", "undefined: misspelt", "FAIL\tm/a", "FAIL\tm/b")
	if strings.Contains(got, "chatter") {
		t.Errorf("got the output of a test that passed:\n%s", got)
	}
}

// The events are in the order in which go test -json reports the timeout of a parallel test.
func TestTimeoutAfterAnotherTestHasEndedIsPrinted(t *testing.T) {
	for _, action := range []string{"pass", "skip"} {
		var out strings.Builder
		r := recorder{report: json.NewEncoder(io.Discard), out: &out, output: map[string][]string{}, parallel: set{}}
		for _, e := range []event{
			{Action: "output", Test: "TestLast", Output: "    a_test.go:4: chatter\n"},
			{Action: "output", Test: "TestLast", Output: "--- " + strings.ToUpper(action) + ": TestLast (0.00s)\n"},
			{Action: "output", Test: "TestLast", Output: "panic: test timed out after 10m0s\n"},
			{Action: action, Test: "TestLast"},
			{Action: "output", Output: "FAIL\tm/a\t600.314s\n"},
			{Action: "fail"},
		} {
			e.Package = "m/a"
			check(t, r.handle(e))
		}
		if got, want := out.String(), "panic: test timed out after 10m0s\nFAIL\tm/a\t600.314s\n"; got != want {
			t.Errorf("after a %s: got %q; want %q", action, got, want)
		}
	}
}

func TestSlowestIncludesParallelSubtests(t *testing.T) {
	root := newTree(t, map[string]string{"report": `
{"Action":"pass","Package":"m","Test":"TestSerial/a","Elapsed":4}
{"Action":"pass","Package":"m","Test":"TestSerial","Elapsed":4}
{"Action":"fail","Package":"m","Test":"TestParallel/a","Elapsed":5,"Parallel":true}
{"Action":"fail","Package":"m","Test":"TestParallel","Elapsed":1}`})
	wantText(t, call(t, root, true, "slowest", filepath.Join(root, "report")),
		"2 passed, 2 failed", "6.0 s  m TestParallel\n     4.0 s  m TestSerial\n")
}
