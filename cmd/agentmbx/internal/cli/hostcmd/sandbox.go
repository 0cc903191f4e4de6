package hostcmd

import (
	"fmt"
	"os"
)

// sandboxes lists the variables that AI clients set only for a command in their sandbox.
var sandboxes = []struct{ variable, client string }{
	{"CODEX_SANDBOX", "Codex"},
	{"CODEX_SANDBOX_NETWORK_DISABLED", "Codex"},
	{"SANDBOX_RUNTIME", "Claude Code"},
}

// noteSandbox names the sandbox that this command runs in, if any. Use it for an error whose usual
// advice would be wrong there.
func noteSandbox(err error) error {
	for _, s := range sandboxes {
		if os.Getenv(s.variable) != "" {
			return fmt.Errorf("%w; this command runs in the sandbox of %s, which may hide the host's folder or block the network: "+
				"run it outside the sandbox, or use the MCP tools (see docs/hosts/mcp.md)", err, s.client)
		}
	}
	return err
}
