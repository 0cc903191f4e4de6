package cmdutil

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// permanentVerbs name the commands whose effect cannot be undone. They are never suggested,
// because people and agents run a suggestion without reading its help.
var permanentVerbs = strings.Fields("ack cancel delete discard dismiss forget leave prune purge rekey remove resend restore revoke rotate-epoch rotate-key")

// usualGuesses has the commands that people often look for in another group, or under another name.
var usualGuesses = map[string]string{
	"doctor":  "agentmbx relay status for a relay, or agentmbx doctor for a host",
	"invite":  "agentmbx relay admin invites",
	"invites": "agentmbx relay admin invites",
	"join":    "agentmbx join",
	"outbox":  "agentmbx sent",
	"tui":     "agentmbx relay admin",
	"whoami":  "agentmbx status",
}

// synonyms has the usual guesses for a subcommand that several groups have.
var synonyms = map[string][]string{"create": {"add"}, "add": {"create"}, "new": {"add", "create"}}

// explainedGuesses has the guesses for which no command can be suggested, because there is none, its
// effect is permanent or a similar name would mislead. A guess without a group applies in every group.
var explainedGuesses = []struct{ groups, words, advice string }{
	{"hosts enrolments", "remove rm delete", "see agentmbx relay admin hosts revoke -h to end a host's access, or agentmbx relay admin hosts forget -h to delete its record"},
	{"config", "set unset edit", "edit agentmbx.yaml in the store's folder or set the setting's variable, then reload or restart the relay: see agentmbx relay config -h"},
	{"alerts deliveries", "add create new", "a channel is a setting: see agentmbx relay admin alerts -h"},
	{"agentmbx relay admin", "revoke", "see agentmbx relay admin hosts revoke -h to end a host's access, or agentmbx relay admin tokens revoke -h for an admin token"},
	{"relay", "queue", "see agentmbx relay admin queues show -h for a host's queue"},
	{"agentmbx", "retry", "see agentmbx resend -h to send failed mail again, or agentmbx relay quarantine retry -h for an item that this host could not accept"},
	{"", "unpair", "see agentmbx peers remove -h to remove a paired host"},
}

// adviseOnUnknown returns the next step after args, whose first word is no subcommand of cmd.
func adviseOnUnknown(cmd *cobra.Command, args []string) string {
	word := strings.ToLower(args[0])
	if advice := explainGuess(cmd.Name(), word); advice != "" {
		return advice
	}
	if len(args) > 1 { // the group may have been guessed too
		if advice := explainGuess(word, strings.ToLower(args[1])); advice != "" {
			return advice
		}
	}
	if names := suggestCommands(cmd, word); len(names) > 0 {
		return "did you mean " + strings.Join(names, " or ") + "?"
	}
	return fmt.Sprintf("see %s -h", cmd.CommandPath())
}

// explainGuess returns the advice for a word after a group's name, or "".
func explainGuess(group, word string) string {
	for _, guess := range explainedGuesses {
		inGroup := guess.groups == "" || slices.Contains(strings.Fields(guess.groups), group)
		if inGroup && slices.Contains(strings.Fields(guess.words), word) {
			return guess.advice
		}
	}
	return ""
}

// suggestCommands returns the commands that word may mean: similar subcommands of cmd or,
// failing that, those of exactly that name one level further down.
func suggestCommands(cmd *cobra.Command, word string) []string {
	isPermanent := func(name string) bool { return slices.Contains(permanentVerbs, name) }
	if isPermanent(word) {
		return nil
	}
	names := slices.DeleteFunc(cmd.SuggestionsFor(word), isPermanent)
	if slices.Contains(names, word) {
		return []string{word}
	}
	if meant := usualGuesses[word]; meant != "" {
		return []string{meant}
	}
	for _, child := range cmd.Commands() {
		if slices.Contains(synonyms[word], child.Name()) {
			return []string{child.Name()}
		}
	}
	if len(names) > 0 {
		return names
	}
	for _, child := range cmd.Commands() {
		for _, c := range child.Commands() {
			if c.IsAvailableCommand() && !HasAnnotation(child, unlisted) && c.Name() == word {
				names = append(names, child.Name()+" "+c.Name())
			}
		}
	}
	if len(names) > 3 { // a verb that most groups have, such as list
		return nil
	}
	return names
}
