package cli

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/admincmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/hostcmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/store"
)

// newCompletion replaces cobra's command, whose usage errors are not ours.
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
		Short: "Print the completion script of a shell",
		Long: `Print the script that completes agentmbx's commands, options and their words in a
shell. make install puts those of bash, zsh and fish in place. Nothing is opened
to complete a word, so hosts and messages are not among them.`,
		Example: `  source <(agentmbx completion bash)
  agentmbx completion fish > ~/.config/fish/completions/agentmbx.fish`,
	})
	for _, s := range shells {
		cmd.AddCommand(&cobra.Command{
			Use: s.name, Short: "Print the completion script of " + s.name, Example: s.how,
			RunE: func(cmd *cobra.Command, _ []string) error { return s.print(cmd.Root()) },
		})
	}
	return cmd
}

// Words that some options and arguments are chosen from.
var (
	jobNames = []string{admin.JobHeartbeat, admin.JobSweep, admin.JobBackup, admin.JobDrill, admin.JobBackupFile, admin.JobDrillFile,
		admin.JobVerify, admin.JobCheckpoint, admin.JobDisk, admin.JobJWKS, admin.JobDeny, admin.JobAlerts}
	logKinds = []string{"backup", "backup-prune", "block", "clock-jump", "clock-settled", "config-reload", "deny", "discard", "dismiss-refused", "drill", "hold", "import",
		"rekey", "release", "resolve-delivery", "restore", "revoke", "rotate-epoch", "run-job", "sweep", "sweep-confirmed", "sweep-held", "test-channel", "unblock"}
)

// choices are the words for an option, by the command it belongs to, and for
// arguments, where the name is empty. A command that is not here has options of
// the same name with the words that stand under "".
var choices = map[string]map[string][]string{
	"": {
		"trust-proxy": {"xff", "cloudflare", "real-ip"},
	},
	"agentmbx accounts dev":                   {"alg": {"EdDSA", "ES256"}},
	"agentmbx relay log":                      {"op": logKinds},
	"agentmbx relay admin log":                {"op": logKinds},
	"agentmbx relay admin jobs run":           {"": jobNames},
	"agentmbx relay admin jobs runs":          {"": jobNames},
	"agentmbx relay admin deliveries":         {"state": store.DeliveryStates},
	"agentmbx relay admin deliveries resolve": {"as": admincmd.Verdicts},
	"agentmbx relay admin enrolments":         {"state": {admin.StateAll, admin.StateLive, admin.StateRevoked, admin.StateBlocked}},
	"agentmbx relay admin items":              {"kind": {"envelope", "receipt", "expired"}},
	"agentmbx relay admin quarantine":         {"kind": {"held", "refused"}},
	"agentmbx relay admin queues":             {"sort": {string(store.ByDepth), string(store.ByOldest), string(store.ByBytes)}},
	"agentmbx send":                           {"kind": hostcmd.MailKinds},
}

// addCompletions says of every argument and option of cmd and below whether files,
// folders or words are offered for it; nothing, where it is anything else. The shell
// would offer files for everything.
func addCompletions(cmd *cobra.Command) {
	path := strings.TrimSuffix(cmd.CommandPath(), " list") // a list's options are those of its group
	if cmd.ValidArgsFunction == nil && !cmd.HasSubCommands() {
		cmd.ValidArgsFunction = completeArgs(cmd.Use, choices[path][""])
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() == "bool" {
			return
		}
		words := choices[path][f.Name]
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
		_ = cmd.RegisterFlagCompletionFunc(f.Name, complete) // fails only for one that has it already
	})
	for _, c := range cmd.Commands() {
		addCompletions(c)
	}
}

// completeArgs completes the arguments that a command's usage names: FILE and FOLDER
// by what is on the disk, any other by words, and none that there is no place for.
func completeArgs(use string, words []string) cobra.CompletionFunc {
	places := strings.Fields(use)[1:]
	return func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) >= len(places) {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		switch strings.Trim(places[len(args)], "[]") {
		case "FILE":
			return nil, cobra.ShellCompDirectiveDefault
		case "FOLDER":
			return nil, cobra.ShellCompDirectiveFilterDirs
		}
		return words, cobra.ShellCompDirectiveNoFileComp
	}
}
