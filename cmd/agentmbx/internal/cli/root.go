package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/accountcmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/admincmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/backupcmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/connect"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/evidencecmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/hostcmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/railwaycmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/relaycmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/supportcmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/demo"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// newRoot builds enough of the tree to run args, or without them all of it. Agents run a host's
// commands for every message, so those do not wait for the much larger rest of the tree.
func newRoot(e cmdutil.Streams, args ...string) *cobra.Command {
	root := cmdutil.NewGroup(&cobra.Command{
		Use:   "agentmbx",
		Short: "Send mail between agents on different machines, or run a relay",
		Long: `agentmbx delivers mail between agents on different machines, over the LAN or through
a relay that cannot read message bodies. The same program runs a host or a relay.

To run a relay, start with "agentmbx relay init". To connect a machine, pass the link
from an invite or from "agentmbx pair" to "agentmbx join". The reference, in "man agentmbx"
and docs/reference/cli, also lists the tools for testing and integration.

` + cmdutil.ExitCodes,
		Example: `  agentmbx relay init
  agentmbx join LINK
  agentmbx send reviewer@studio --subject "Ready" --body "The branch is pushed."
  agentmbx next --wait
  agentmbx relay admin     # operate a relay in the TUI
  agentmbx relay backup    # take a backup now and verify it`,
	})
	cmdutil.AddGroup(root, "mail", "Send and read mail, as an agent:",
		hostcmd.NewSend(e), hostcmd.NewWork(e), hostcmd.NewNext(e), hostcmd.NewReply(e), hostcmd.NewAck(e), hostcmd.NewInbox(e), hostcmd.NewRead(e),
		hostcmd.NewThread(e), hostcmd.NewSent(e), hostcmd.NewCancel(e), hostcmd.NewResend(e), hostcmd.NewMailbox(e), hostcmd.NewMCP(e))
	cmdutil.AddGroup(root, "host", "Connect this machine, as its owner:",
		hostcmd.NewInit(e), hostcmd.NewDaemon(e), hostcmd.NewStatus(e), hostcmd.NewPair(e), hostcmd.NewJoin(e), hostcmd.NewPeers(e), hostcmd.NewLeave(e),
		hostcmd.NewLogin(e), hostcmd.NewLogout(e), hostcmd.NewDoctor(e), hostcmd.NewRotateKey(e), hostcmd.NewLog(e), hostcmd.NewPrune(e))
	root.AddCommand(newVersion(e))
	isRequested := func(c *cobra.Command) bool { return len(args) > 0 && c.Name() == args[0] }
	if !slices.ContainsFunc(root.Commands(), isRequested) {
		cmdutil.AddGroup(root, "relay", "Run a relay, as its operator:", newRelay(e))
		for _, tool := range []*cobra.Command{relaycmd.NewBench(e), evidencecmd.New(e), accountcmd.New(e), railwaycmd.New(e), demo.New(e)} {
			root.AddCommand(cmdutil.Unlisted(tool))
		}
		root.AddCommand(newCompletion(e), newGenerate(e))
	}
	cmdutil.HideUnlisted(root)
	shortenBooleanFlags(root)
	root.SetHelpCommand(newHelp())
	root.CompletionOptions.DisableDefaultCmd = true
	root.SilenceErrors = true // Main prints them
	root.SilenceUsage = true
	root.SetIn(e.In)
	root.SetOut(e.Out)
	root.SetErr(e.Err)
	addVersionFlag(e, root)
	finishCommand(e, root)
	return root
}

// newRelay returns the relay command, which has subcommands both for hosts and for the
// relay's operator.
func newRelay(e cmdutil.Streams) *cobra.Command {
	cmd := cmdutil.NewGroup(&cobra.Command{
		Use:   "relay",
		Short: "Set up, run and manage a relay, or choose the one that this host uses",
		Long: `Run a relay, or use one. The operator commands work on the store in --store-dir or on
the relay that "relay context" selects, and the host commands on the host in --home.
One machine can have both. A host that has an invite needs only "agentmbx join".`,
		Example: `  agentmbx relay init --store-dir ./data
  agentmbx relay serve --store-dir ./data
  agentmbx relay status --store-dir ./data`,
	})
	serve, contexts := relaycmd.NewServe(e), relaycmd.NewContext(e)
	cmdutil.AddGroup(cmd, "run", "Run a relay, as its operator:", relaycmd.NewInit(e), serve, contexts, relaycmd.NewConfig(e), relaycmd.NewStatus(e), connect.NewLog(e), relaycmd.NewKeygen(e), admincmd.New(e), supportcmd.New(e))
	cmdutil.AddGroup(cmd, "recover", "Back up, recover or move a relay:", backupcmd.NewBackup(e), backupcmd.NewBackups(e), backupcmd.NewVerify(e), backupcmd.NewDrill(e), backupcmd.NewRestore(e), relaycmd.NewRotateEpoch(e), relaycmd.NewRekey(e), relaycmd.NewImport(e), relaycmd.NewMigrate(e))
	cmdutil.AddGroup(cmd, "use", "Use a relay, as a host:", hostcmd.NewRelaySet(e), hostcmd.NewRelayUnset(e), hostcmd.NewQuarantine(e))
	dial := connect.NewDialStdio(e)
	cmd.AddCommand(dial, relaycmd.NewKeyState(e))
	connect.AddSelection(cmd, serve, contexts, dial)
	return cmd
}

// newHelp replaces cobra's help command, which exits with 0 for an unknown topic.
func newHelp() *cobra.Command {
	return &cobra.Command{
		Use:   "help [COMMAND]",
		Short: "Show help for a command",
		Example: `  agentmbx help relay keygen
  agentmbx relay keygen -h`,
		Args: cobra.ArbitraryArgs,
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) (words []string, _ cobra.ShellCompDirective) {
			if topic, rest, err := cmd.Root().Find(args); err == nil && len(rest) == 0 {
				for _, c := range topic.Commands() {
					if c.IsAvailableCommand() {
						words = append(words, c.Name()+"\t"+c.Short)
					}
				}
			}
			return words, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			topic, rest, err := cmd.Root().Find(args)
			if err != nil || len(rest) > 0 {
				return errkind.Usage(fmt.Errorf("unknown command %q: see agentmbx -h", strings.Join(args, " ")))
			}
			topic.InitDefaultHelpFlag()
			return topic.Help()
		},
	}
}

// finishCommand makes every error that cobra itself finds, in arguments, flags and
// required flags alike, a usage error. A command that sets no Args takes none.
// Arguments are words, unless the command declares their types.
func finishCommand(e cmdutil.Streams, cmd *cobra.Command) {
	addListAlias(cmd)
	cmd.Flags().VisitAll(cmdutil.AcceptCommonForms)
	cmd.SetFlagErrorFunc(explainFlagError)
	if cmd.Args == nil {
		cmd.Args = cmdutil.NoArgs
	}
	if cmd.ValidArgsFunction == nil && !cmd.HasAvailableSubCommands() {
		cmdutil.Takes(cmd, cmdutil.Word)
	}
	args := cmd.Args
	cmd.Args = func(cmd *cobra.Command, a []string) error {
		e.Target.Record(cmd) // this is the first hook that runs
		return errkind.Usage(args(cmd, a))
	}
	pre := cmd.PreRunE // cobra checks required flags after PreRunE, and not as a usage error
	cmd.PreRunE = func(cmd *cobra.Command, a []string) error {
		if err := cmdutil.CheckFlags(cmd); err != nil {
			return err
		}
		err := errors.Join(checkRequiredFlags(cmd), checkFlagGroups(cmd))
		if err == nil && pre != nil {
			return pre(cmd, a)
		}
		if err != nil {
			err = fmt.Errorf("%w: see %s -h", err, cmd.CommandPath())
		}
		return errkind.Usage(err)
	}
	for _, c := range cmd.Commands() {
		finishCommand(e, c)
	}
}
