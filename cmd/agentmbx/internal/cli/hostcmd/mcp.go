package hostcmd

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/host/mcp"
)

func NewMCP(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "mcp",
		Short: "Serve one mailbox to an AI agent over MCP",
		Long: `Serve one mailbox with the Model Context Protocol, on standard input and output. An MCP
client such as Claude Code or Codex starts this command. It creates the mailbox if
necessary. Mail to and from other hosts requires "agentmbx daemon".

The tools cannot read another mailbox, send as another, pair or change settings.
See docs/start/agents.md and docs/hosts/mcp.md.`,
		Example: `  agentmbx mcp --mailbox reviewer`,
	}
	home := bindHome(cmd)
	mailbox := bindMailbox(e, cmd, "")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx := cmd.Context()
		name, err := home.serveMailbox(ctx, mailbox, func(address, _ string) error {
			return cmdutil.PrintLines(e.Err, "serving "+address+" over MCP on standard input and output")
		})
		if err != nil {
			return err
		}
		// Each call opens the home as a command does, and so sees new keys and a restored host.db.
		open := func(ctx context.Context, fn func(host.Agent) error) error {
			return home.withHost(ctx, nil, func(h *host.Host, _ string) error { return fn(h.Agent(name)) })
		}
		return mcp.Serve(ctx, open, cmdutil.Version, cmdutil.Interruptible(ctx, cmdutil.RawInput(e.In), io.Discard), e.Out)
	}
	return cmd
}
