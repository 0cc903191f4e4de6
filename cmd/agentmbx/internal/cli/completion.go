package cli

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// newCompletion replaces cobra's completion command, so that its usage errors match those
// of the other commands.
func newCompletion(e cmdutil.Streams) *cobra.Command {
	shells := []struct {
		name, how string
		print     func(root *cobra.Command) error
	}{
		{"bash", `  source <(agentmbx completion bash)
  agentmbx completion bash > ~/.local/share/bash-completion/completions/agentmbx`,
			func(root *cobra.Command) error { return root.GenBashCompletionV2(e.Out, true) }},
		{"zsh", `  source <(agentmbx completion zsh)
  agentmbx completion zsh > "${fpath[1]}/_agentmbx"`,
			func(root *cobra.Command) error { return root.GenZshCompletion(e.Out) }},
		{"fish", `  agentmbx completion fish | source
  agentmbx completion fish > ~/.config/fish/completions/agentmbx.fish`,
			func(root *cobra.Command) error { return root.GenFishCompletion(e.Out, true) }},
		{"powershell", `  agentmbx completion powershell | Out-String | Invoke-Expression`,
			func(root *cobra.Command) error { return root.GenPowerShellCompletionWithDesc(e.Out) }},
	}
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "completion",
		Short: "Print a shell completion script",
		Long: `Print a shell script that completes agentmbx commands, flags and flag values.
"make install" installs the scripts for bash, zsh and fish. Completion does not open
a store, so it does not offer host names or message IDs.`,
		Example: `  source <(agentmbx completion bash)
  agentmbx completion fish > ~/.config/fish/completions/agentmbx.fish`,
	})
	for _, s := range shells {
		cmd.AddCommand(&cobra.Command{
			Use: s.name, Short: "Print the completion script for " + s.name, Example: s.how,
			RunE: func(cmd *cobra.Command, _ []string) error { return s.print(cmd.Root()) },
		})
	}
	return cmd
}

// addCompletions registers the completion of the flags of cmd and its descendants.
func addCompletions(cmd *cobra.Command) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() != "bool" {
			_ = cmd.RegisterFlagCompletionFunc(f.Name, cmdutil.CompleteFlag(f)) // fails only if already registered
		}
	})
	for _, c := range cmd.Commands() {
		addCompletions(c)
	}
}
