//go:build integration

package e2e

import (
	"context"
	"os/exec"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestMCPWithTypeScriptClient(t *testing.T) {
	home, work := homesOnRelay(t, serve(t, t.TempDir()))
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, "node", suiteScript(t, "conversation.mjs"), testkit.Program(t), home.dir, work.dir).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, h := range []*homeDir{home, work} {
		testkit.WaitUntil(t, "all mail is confirmed", func() bool { return h.pendingWork() == "" })
		testkit.Equal(t, h.name+"'s messages through the relay", h.column[int]("SELECT count(*) FROM relay_sent")[0], 20)
	}
}
