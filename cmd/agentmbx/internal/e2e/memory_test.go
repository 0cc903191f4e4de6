package e2e

import (
	"strings"
	"testing"
)

func TestMemorySettingReachesStatusAndReloads(t *testing.T) {
	t.Parallel()
	c := serveConfigured(t, "memory: 256MiB")
	want := func(text string, args ...string) {
		t.Helper()
		if out := c.command(0, args...); !strings.Contains(out, text) {
			t.Errorf("%s lacks %q:\n%s", args, text, out)
		}
	}
	want("(setting): up to 7,200 long polls, 260 other connections", "status", "--details")
	want("120271666", "status", "--json") // Go's soft limit, as the runtime reports it

	c.reload("memory: 512MiB\nlimits: {polls: 7200}", "limits.body_bytes_in_flight limits.rate_keys memory", "")
	want("up to 7,200 long polls, 630 other connections", "status", "--details")
	want("326788710", "status", "--json")

	c.reload("memory: 512MiB\nlimits: {polls: 100000}", "limits.polls", "")
	want("these limits need", "status", "--details")
	c.WaitForText("the relay may exceed its memory", 1)

	c = configured{dir: t.TempDir()}
	c.process = serve(t, c.dir, "GOMEMLIMIT=987654321")
	want("987654321", "status", "--json")
}
