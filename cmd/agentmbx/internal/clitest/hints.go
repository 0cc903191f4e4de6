package clitest

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// placeholder replaces a value that is known only at run time.
const placeholder = "17"

var (
	hintStart = regexp.MustCompile(`(?:^|[\s("'` + "`" + `])agentmbx ([a-z][^\n]*)`)
	hintEnd   = regexp.MustCompile("[,;:)`|<>]( .*)?$|[.'\"]+,?( .*)?$|[)`].*$| [(#|<>&{].*$|  .*$")
	// A variable is a formatting verb, a quoted value or a word in capitals.
	hintVariable = regexp.MustCompile(`%[-.0-9]*[a-z]|"[^" ]+[^"]*"|\B'[^' ][^']*'|\b[A-Z][A-Z_]*\b`)
	// Text that is appended to a word is a suffix of the message, not an argument.
	appendedText = regexp.MustCompile(`([a-z])%s$`)
	// The sentence continues after a command with one of these words.
	proseWords = strings.Fields(`after afterwards again and as at before clears does first for from here if in instead is lists may
		needs now on once or prints regularly shows so that the then there to when which will with`)
	// These name the program or a command without asking the reader to run anything.
	notHint = regexp.MustCompile(`(an|by|replaces) agentmbx |'agentmbx evidence'|` +
		`^agentmbx (off-site|manual$|relay (writer|copy|·|\w+  )|evidence relay %s\n)`)
)

// FindHints returns the arguments of each command in text.
func FindHints(text string) (hints [][]string) {
	text = appendedText.ReplaceAllString(notHint.ReplaceAllString(text, ""), "$1")
	for {
		at := hintStart.FindStringSubmatchIndex(text)
		if at == nil {
			return hints
		}
		line := hintEnd.ReplaceAllString(hintVariable.ReplaceAllString(text[at[2]:at[3]], placeholder), "")
		words := strings.Fields(line)
		if end := slices.IndexFunc(words, func(word string) bool { return slices.Contains(proseWords, word) }); end >= 0 {
			words = words[:end]
		}
		if len(words) > 0 {
			hints = append(hints, words)
		}
		text = text[at[2]:]
	}
}

// ParseHint returns the command that words name and the names of their flags. It returns an error
// if the command would reject them. Parsing changes root, so each call requires a new one.
func ParseHint(root *cobra.Command, words []string) (cmd *cobra.Command, given []string, err error) {
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	cmd, rest, err := root.Find(words)
	if err != nil {
		return nil, nil, err
	}
	cmd.InitDefaultHelpFlag()
	setFlag := func(flag *pflag.Flag, value string) error {
		given = append(given, flag.Name)
		_ = cmd.Flags().Set(flag.Name, value) // a placeholder is no valid value for every flag
		return nil
	}
	if err := cmd.Flags().ParseAll(rest, setFlag); err != nil {
		return nil, nil, err
	}
	args := cmd.Flags().Args()
	switch {
	case slices.Contains(given, "help"):
		return cmd, given, nil
	case cmd.HasSubCommands() && len(args) > 0 && args[0] == placeholder: // the subcommand is a variable
		return cmd, given, nil
	case cmd.HasSubCommands() && len(args) > 0:
		return nil, nil, errors.New(cmd.CommandPath() + " has no command " + args[0])
	}
	return cmd, given, errors.Join(cmd.ValidateArgs(args), checkRequiredFlags(cmd, given))
}

func checkRequiredFlags(cmd *cobra.Command, given []string) (err error) {
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		if _, required := flag.Annotations[cobra.BashCompOneRequiredFlag]; required && !slices.Contains(given, flag.Name) {
			err = errors.Join(err, errors.New("it requires --"+flag.Name))
		}
	})
	return err
}
