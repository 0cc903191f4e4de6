package e2e

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestRailwayInitAsksBeforeItReplaces(t *testing.T) {
	t.Parallel()
	const (
		listing = runningRelay + `, "MBX_BACKUP_URL": "s3://old/relay", "MBX_ALERTS": null, "MBX_HEARTBEAT_URL": null, "MBX_METRICS": "admin", "MBX_RELAY_TRUST_PROXY": "xff"}`
		script  = "--public-url=https://relay.example"
	)
	for _, tt := range []struct {
		name, flag, heartbeat, answer string
		code                          int
	}{
		{"declined", "", "", "n", 3},
		{"confirmed", "", "", "y", 0},
		{"with --replace", "--replace", "", "", 0},
		{"in a script", script, "", "", 0},
		{"in a script that inherits a value", script, "http://127.0.0.1:1/s3cret", "n", 3},
	} {
		f := newLinkedFolder(t)
		keyboard, terminal := openTerminal(t, 80, 24)
		_, err := keyboard.WriteString(tt.answer + "\n")
		testkit.NoError(t, err)
		cmd := program(t, strings.Fields("relay init --railway --cloudflare "+tt.flag)...)
		cmd.Stdin = terminal
		r := f.run(cmd, listing, "MBX_HEARTBEAT_URL="+tt.heartbeat)
		testkit.NoError(t, keyboard.Close())
		testkit.Equal(t, tt.name+": exit code", r.code, tt.code)
		testkit.Equal(t, tt.name+": asked", strings.Contains(r.errw, "MBX_RELAY_TRUST_PROXY, which was xff"), tt.answer != "")
		testkit.Equal(t, tt.name+": changed", len(f.variables()) > 0, tt.code == 0)
	}
}
