// Package sandbox explains the errors that an AI agent's sandbox causes in a host's folder.
package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"
)

// Advice is the next step after a denied write. A sandbox causes the same errors as a read-only
// disk or a wrong owner, and not every sandbox can be detected.
const Advice = "if this command runs in an agent's sandbox, use the MCP tools instead, or let the sandbox write to the host's folder, " +
	"as with --add-dir in Codex or Claude Code (see docs/hosts/mcp.md)"

// Explain adds Advice to the error of a write that was denied. It returns other errors unchanged.
func Explain(err error) error {
	if errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w: %s", err, Advice)
	}
	return err
}
