package connect

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

// "log --op" refuses a kind that is missing from LogOps until the log has one.
func TestLogOpsHasEveryAdminAction(t *testing.T) {
	action := regexp.MustCompile(`\.(?:runAdminAction|logAction|decideHosts|denyHosts|change[A-Z]\w+)\((?:ctx, )?"([a-z-]+)"`)
	files, err := filepath.Glob("../../../../../relay/*.go")
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range action.FindAllSubmatch(source, -1) {
			found++
			if !slices.Contains(LogOps, string(m[1])) {
				t.Errorf("%s logs %q; want it in LogOps", filepath.Base(file), m[1])
			}
		}
	}
	if found < 15 {
		t.Errorf("got %d actions in the source; want all of them", found)
	}
}
