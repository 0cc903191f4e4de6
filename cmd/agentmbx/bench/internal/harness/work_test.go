package harness

import (
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

//test:slow
func TestQuickWorkRun(t *testing.T) {
	testkit.RequireLinux(t, "a process's CPU time is read from /proc")
	binary := relayBinary(t)
	var out strings.Builder
	args := []string{"-hosts", "-quick", "-only", "work", "-bin", binary, "-other", binary, "-dir", t.TempDir()}
	testkit.NoError(t, Run(t.Context(), args, &out, io.Discard))
	for _, load := range []string{"queued", "one at a time"} {
		row := `\| ` + load + ` \| earlier \| 2 \| \d[^|]+ \| `
		if want := regexp.MustCompile(row + `\d[^|]+ \|\n` + row + ` \|\n`); !want.MatchString(out.String()) {
			t.Errorf("got\n%s\nwant it to match %s", &out, want)
		}
	}
}

func TestRepeatedOrMissingTaskFailsTheWorkRow(t *testing.T) {
	for runs, wantError := range map[string]bool{"b\na\n": false, "a\n": true, "a\na\n": true, "a\nb\nb\n": true} {
		if err := checkRanOnce([]string{"a\n", "b\n"}, runs); (err != nil) != wantError {
			t.Errorf("runs %q: got %v; want an error: %t", runs, err, wantError)
		}
	}
}
