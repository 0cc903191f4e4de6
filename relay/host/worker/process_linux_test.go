package worker

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func FuzzStartTime(f *testing.F) {
	for _, name := range []string{"sh", "", "a) S 1 (b", "two\nlines"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		if _, err := parseStartTime([]byte(name)); err == nil && len(strings.Fields(name)) < 20 {
			t.Errorf("%q: got a start time from too few fields", name)
		}
		stat := "7 (" + name + ") S" + strings.Repeat(" 1", 18) + " 4242 9 9\n"
		testkit.Equal(t, "start time", testkit.Must(parseStartTime([]byte(stat))), 4242)
	})
}
