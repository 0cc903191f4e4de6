package lint

import (
	"regexp"
	"strings"
	"testing"
)

const e2e = "cmd/agentmbx/internal/e2e"

// go test ignores a name that matches nothing, so a rename would silently change what make test runs.
func TestSelectedTestsExist(t *testing.T) {
	t.Parallel()
	declared := make(map[string]bool)
	declaration := regexp.MustCompile(`\nfunc (Test\w+)\(`)
	for _, f := range readAll(t, isTest) {
		for _, m := range declaration.FindAllStringSubmatch(f.text, -1) {
			declared[m[1]] = true
		}
	}
	for line := range strings.Lines(read(t, ".ci/slow-tests").text) {
		name, _, _ := strings.Cut(line, "#")
		name = strings.TrimSpace(name)
		if name != "" && !declared[name] {
			t.Errorf(".ci/slow-tests: there is no test %s", name)
		}
	}

	smoke, source := read(t, e2e+"/smoke_test.go"), testSource(t, e2e)
	for _, m := range regexp.MustCompile(`"(Test\w+)",`).FindAllStringSubmatch(smoke.text, -1) {
		if !strings.Contains(source, "\nfunc "+m[1]+"(") {
			t.Errorf("%s: there is no test %s", smoke.name, m[1])
		}
	}
	for _, script := range regexp.MustCompile(`\w+\.txtar`).FindAllString(smoke.text, -1) {
		read(t, e2e+"/testdata/script/"+script)
	}
}
