package e2e

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A successful verification clears a backup's failed mark, whether or not the relay is running.
func TestVerifyClearsAWrongMark(t *testing.T) {
	r := newBucketRelay(t)
	r.serveHosts()
	m, key := r.backup()
	marks := func() (n int) {
		return len(slices.DeleteFunc(r.status().Problems, func(p string) bool { return !strings.Contains(p, "agentmbx relay verify") }))
	}
	for _, running := range []bool{true, false} {
		r.flipBit(key)
		r.run("verify", m.Offsite).want(t, 5, "NOT a good backup")
		r.flipBit(key)
		if err := os.WriteFile(m.File+".failed", nil, 0o600); err != nil {
			t.Fatal(err)
		}
		testkit.WaitUntil(t, "status reports both marks", func() bool { return marks() == 2 })
		if !running {
			r.Kill()
		}
		for _, source := range []string{m.File, m.Offsite} {
			r.run("verify", source).want(t, 0, "mark was cleared")
			if again := r.run("verify", source); again.code != 0 || strings.Contains(again.out, "cleared") {
				t.Errorf("%s again: got %+v; want no mark to clear", source, again)
			}
		}
		if !running {
			r.serve()
		}
		testkit.WaitUntil(t, "status has recovered", func() bool { return marks() == 0 })
	}
}
