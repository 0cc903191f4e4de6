package cmdutil

import (
	"fmt"

	"github.com/spf13/cobra"
)

// Annotate marks a command with a property, and returns the command.
func Annotate(cmd *cobra.Command, property string) *cobra.Command {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[property] = "yes"
	return cmd
}

// HasAnnotation reports whether [Annotate] has marked a command with a property.
func HasAnnotation(cmd *cobra.Command, property string) bool { return cmd.Annotations[property] != "" }

const unlisted = "unlisted"

// Unlisted leaves a side tool, or a second name for a job, out of its parent's help. Unlike a
// hidden command, it stays in the reference and in completion.
func Unlisted(cmd *cobra.Command) *cobra.Command { return Annotate(cmd, unlisted) }

// HideUnlisted makes the help of root and its descendants omit [Unlisted] commands.
func HideUnlisted(root *cobra.Command) {
	printHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		for _, c := range cmd.Commands() {
			if HasAnnotation(c, unlisted) {
				c.Hidden = true
				defer func() { c.Hidden = false }()
			}
		}
		printHelp(cmd, args)
	})
}

// AddGroup adds children to cmd, listed under title in its help.
func AddGroup(cmd *cobra.Command, id, title string, children ...*cobra.Command) {
	cmd.AddGroup(&cobra.Group{ID: id, Title: title})
	for _, c := range children {
		c.GroupID = id
	}
	cmd.AddCommand(children...)
}

// NewGroup makes cmd a parent of subcommands. Without arguments it prints its help, and an
// unknown subcommand is an error.
func NewGroup(cmd *cobra.Command, children ...*cobra.Command) *cobra.Command {
	cmd.AddCommand(children...)
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		return fmt.Errorf("unknown command %q for %q: %s", args[0], cmd.CommandPath(), adviseOnUnknown(cmd, args))
	}
	cmd.SuggestionsMinimumDistance = 2 // cobra defaults this only for the root, and too late
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	return cmd
}
