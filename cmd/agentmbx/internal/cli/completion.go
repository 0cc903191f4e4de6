package cli

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/admincmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/hostcmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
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

var jobNames = []string{admin.JobHeartbeat, admin.JobSweep, admin.JobBackup, admin.JobDrill, admin.JobBackupFile, admin.JobDrillFile,
	admin.JobVerify, admin.JobCheckpoint, admin.JobDisk, admin.JobJWKS, admin.JobDeny, admin.JobAlerts, admin.JobEvidence, admin.JobPurge}

// choices lists the values of flags, by command and flag name, for completion and for
// normalizeFlags. The flag "" is the first argument; the command "" is any command.
var choices = map[string]map[string][]string{
	"": {
		"trust-proxy": {"xff", "cloudflare", "real-ip"},
	},
	"agentmbx accounts dev":               {"alg": {"EdDSA", "ES256"}},
	"agentmbx relay log":                  {"op": relay.LogOps()},
	"agentmbx relay migrate":              {"to": {"postgres", "postgresql", "sqlite"}},
	"agentmbx relay admin log":            {"op": relay.LogOps()},
	"agentmbx relay admin jobs run":       {"": jobNames},
	"agentmbx relay admin jobs runs":      {"": jobNames},
	"agentmbx relay admin alerts":         {"state": store.DeliveryStates},
	"agentmbx relay admin alerts resolve": {"as": admincmd.Resolutions},
	"agentmbx relay admin hosts":          {"state": {admin.StateAll, admin.StateLive, admin.StateRevoked, admin.StateBlocked}},
	"agentmbx relay admin hosts pending":  {"state": {"pending", "approved", "rejected", "unreviewed"}},
	"agentmbx relay admin items":          {"kind": {"envelope", "receipt", "expired"}},
	"agentmbx relay admin quarantine":     {"kind": {"held", "refused"}},
	"agentmbx relay admin profile":        {"": api.ProfileKinds},
	"agentmbx relay admin queues":         {"sort": {string(store.ByDepth), string(store.ByOldest), string(store.ByBytes)}},
	"agentmbx relay admin rejections":     {"kind": relay.RefusedReasons},
	"agentmbx reply":                      {"kind": hostcmd.MailKinds},
	"agentmbx send":                       {"kind": hostcmd.MailKinds},
}

// choicesOf returns the choices of cmd. A list subcommand has those of its parent.
func choicesOf(cmd *cobra.Command) map[string][]string {
	return choices[strings.TrimSuffix(cmd.CommandPath(), " list")]
}

// addCompletions registers completion of files, folders or fixed words for the arguments
// and flags of cmd and its descendants. Other values complete to nothing, where the shell
// would offer files by default.
func addCompletions(cmd *cobra.Command) {
	if cmd.ValidArgsFunction == nil && !cmd.HasAvailableSubCommands() {
		cmd.ValidArgsFunction = completeArgs(cmd.Use, choicesOf(cmd)[""])
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() == "bool" {
			return
		}
		words := choicesOf(cmd)[f.Name]
		if words == nil {
			words = choices[""][f.Name]
		}
		name, _ := pflag.UnquoteUsage(f)
		complete := cobra.FixedCompletions(words, cobra.ShellCompDirectiveNoFileComp)
		switch name {
		case "file":
			complete = cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault)
		case "folder":
			complete = cobra.FixedCompletions(nil, cobra.ShellCompDirectiveFilterDirs)
		}
		_ = cmd.RegisterFlagCompletionFunc(f.Name, complete) // fails only if already registered
	})
	for _, c := range cmd.Commands() {
		addCompletions(c)
	}
}

// completeArgs completes the arguments in the usage line use: FILE and FOLDER from the file
// system, and others from words. Surplus arguments complete to nothing.
func completeArgs(use string, words []string) cobra.CompletionFunc {
	placeholders := strings.Fields(use)[1:]
	return func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) >= len(placeholders) {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		switch strings.Trim(placeholders[len(args)], "[]") {
		case "FILE":
			return nil, cobra.ShellCompDirectiveDefault
		case "FOLDER":
			return nil, cobra.ShellCompDirectiveFilterDirs
		}
		return words, cobra.ShellCompDirectiveNoFileComp
	}
}
