package e2e

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// With --once, every screen is printed as plain text, whether or not the relay is running.
//
//test:smoke
func TestAdminOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := serve(t, dir)
	fingerprint := relayKey(t, p.url).Fingerprint()
	once := func(what, schedule string) {
		t.Helper()
		code, out, errw := runOnStore(t, dir, "relay", "admin", "--once", "--read-only")
		if head, _, _ := strings.Cut(out, "\n"); !strings.HasPrefix(head, "agentmbx relay ") || !strings.Contains(head, dir) || !strings.HasSuffix(head, "Z") || strings.Contains(out, "\n▸") {
			t.Errorf("%s: got %q; want where and when it was taken at its head, and nothing selected", what, out)
		}
		for _, want := range []string{"== 1 Overview ==", fingerprint, "== 3 Hosts ==", "== 6 Jobs ==", schedule, "== 7 Log =="} {
			if code != 0 || errw != "" || !strings.Contains(out, want) {
				t.Fatalf("%s: got code %d, %q, %q; want 0 and %q", what, code, out, errw, want)
			}
		}
		if strings.Contains(out, "\x1b") {
			t.Errorf("%s: got codes in %q", what, out)
		}
	}
	once("with a relay", backupSchedule)
	p.Kill()
	once("without a relay", "17 3 * * *")
	if code, _, errw := runOnStore(t, dir+"/none", "relay", "admin", "--once"); code == 0 || strings.Count(errw, "\n") != 1 {
		t.Errorf("no store: got code %d, %q; want an error in one line", code, errw)
	}
	for _, bad := range []string{"0", "1ms", "-1s", "2h", "soon"} {
		if code, _, errw := runOnStore(t, dir, "relay", "admin", "--refresh="+bad); code != cmdutil.CodeUsage || strings.Count(errw, "\n") != 1 {
			t.Errorf("--refresh %s: got code %d, %q; want %d and one line", bad, code, errw, cmdutil.CodeUsage)
		}
	}
}
