package backupcmd

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// The command must not vouch for a backup that an older relay has redacted.
func TestRedactedByAnOlderRelay(t *testing.T) {
	for version, want := range map[string]string{cmdutil.Version: "all mail and receipts", "0.7.0": "still contains the subjects"} {
		var out strings.Builder
		err := restoreAdvice{}.printManifest(cmdutil.Streams{Out: &out}, backup.Manifest{Redacted: true, Version: version})
		if err != nil || !strings.Contains(out.String(), want) || strings.Count(out.String(), "subjects") != 1 {
			t.Errorf("version %s: got %v and\n%swant only %q", version, err, out.String(), want)
		}
	}
}
