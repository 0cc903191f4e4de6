package cmdutil

import (
	"fmt"
	"slices"
	"strings"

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
		hint := fmt.Sprintf("see %s -h", cmd.CommandPath())
		if s := suggestCommands(cmd, args[0]); len(s) > 0 {
			hint = "did you mean " + strings.Join(s, " or ") + "?"
		}
		return fmt.Errorf("unknown command %q for %q: %s", args[0], cmd.CommandPath(), hint)
	}
	cmd.SuggestionsMinimumDistance = 2 // cobra defaults this only for the root, and too late
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	return cmd
}

// permanentVerbs name the commands whose effect cannot be undone. They are never suggested,
// because people and agents run a suggestion without reading its help.
var permanentVerbs = strings.Fields("ack cancel delete discard dismiss forget leave prune purge rekey remove resend restore revoke rotate-epoch rotate-key")

// usualGuesses has the commands that people often look for in another group.
var usualGuesses = map[string]string{"join": "agentmbx join", "invite": "agentmbx relay admin invites", "invites": "agentmbx relay admin invites"}

// suggestCommands returns the commands that word may mean: similar subcommands of cmd or,
// failing that, those of exactly that name one level further down.
func suggestCommands(cmd *cobra.Command, word string) []string {
	isPermanent := func(name string) bool { return slices.Contains(permanentVerbs, name) }
	if isPermanent(strings.ToLower(word)) {
		return nil
	}
	names := slices.DeleteFunc(cmd.SuggestionsFor(word), isPermanent)
	if at := slices.Index(names, strings.ToLower(word)); at >= 0 {
		return names[at : at+1]
	}
	if meant := usualGuesses[word]; meant != "" {
		return []string{meant}
	}
	if len(names) > 0 {
		return names
	}
	for _, child := range cmd.Commands() {
		for _, c := range child.Commands() {
			if c.IsAvailableCommand() && !HasAnnotation(child, unlisted) && strings.EqualFold(c.Name(), word) {
				names = append(names, child.Name()+" "+c.Name())
			}
		}
	}
	if len(names) > 3 { // a verb that most groups have, such as list
		return nil
	}
	return names
}
