package suggest

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

const program = "agentmbx "

// command is a command line in a message.
type command struct {
	cmd   *cobra.Command
	flags map[string]string // by name
	end   int               // the offset after its last word, or before any "--"
}

func (c command) has(flag string) bool {
	_, ok := c.flags[flag]
	return ok
}

var (
	// nextWord matches a space and a shell word, without the punctuation that follows it.
	nextWord = lazyregexp.New(`^ ((?:'[^']*'|\\'|"[^"]*"|\.\.\.|[.,:;?]*[^\s'"\x60.,:;?()|<>])+)`)

	// Before a command, these words show that it is only mentioned, or belongs to another user or machine.
	notSuggested = lazyregexp.New(`(?i)(\b(an|by|since|before|release's|sudo|ssh --)|\bon [^;:.,]*(machine|host|this relay),? (run|with)) $`)

	// After a command, or after a second one, these words show that it is for another machine.
	elsewhere = lazyregexp.New(`^( and agentmbx( [a-z-]+)+?)? (there|on)\b( this\b)?`)
)

// proseWords continue the sentence after a command.
var proseWords = strings.Fields(`after afterwards again and as at before clears does first for from here if in instead is lists
	may needs now on once or prints regularly shows so that the then there to when which will with`)

// findCommands returns the commands that text suggests for this machine, in order.
func findCommands(root *cobra.Command, text string) (found []command) {
	for from := 0; ; {
		at := strings.Index(text[from:], program)
		if at < 0 {
			return found
		}
		start := from + at
		c := parseCommand(root, text, start)
		if isSuggested(text[:start]) && !isForElsewhere(text[c.end:]) {
			found = append(found, c)
		}
		from = c.end
	}
}

// isSuggested reports whether a command that follows the given text is advice for this machine.
func isSuggested(before string) bool {
	line := before[strings.LastIndexByte(before, '\n')+1:]
	startsWord := line == "" || strings.ContainsAny(line[len(line)-1:], " \t(")
	isQuoted := strings.Count(strings.ReplaceAll(line, `\"`, ""), `"`)%2 == 1
	return startsWord && !isQuoted && !notSuggested().MatchString(line)
}

func isForElsewhere(after string) bool {
	place := elsewhere().FindString(after)
	return place != "" && !strings.HasSuffix(place, " this")
}

// parseCommand reads the command at text[start:]. It may end early, but never inside a flag, so
// another flag can always follow.
func parseCommand(root *cobra.Command, text string, start int) command {
	c := command{cmd: root, flags: map[string]string{}, end: start + len(program) - 1}
	peek := func() string {
		if m := nextWord().FindStringSubmatch(text[c.end:]); m != nil {
			return m[1]
		}
		return ""
	}
	take := func() string {
		word := peek()
		if word != "" {
			c.end += len(" ") + len(word)
		}
		return word
	}
	for child := subcommand(c.cmd, peek()); child != nil; child = subcommand(c.cmd, peek()) {
		c.cmd = child
		take()
	}
	for args := 0; ; {
		switch word := peek(); {
		case word == "", word == "--":
			return c
		case word == "-h":
			c.flags["help"] = take()
		case strings.HasPrefix(word, "--"):
			name, value, hasValue := strings.Cut(strings.TrimPrefix(take(), "--"), "=")
			if f := c.cmd.Flag(name); f != nil && f.NoOptDefVal == "" && !hasValue {
				value = take()
			}
			c.flags[name] = value
		case takesArgument(c.cmd, args) && !slices.Contains(proseWords, word):
			take()
			args++
		default:
			return c
		}
	}
}

func subcommand(cmd *cobra.Command, name string) *cobra.Command {
	for _, child := range cmd.Commands() {
		if child.Name() == name {
			return child
		}
	}
	return nil
}

// takesArgument reports whether the usage line of cmd allows more than the given number of arguments.
func takesArgument(cmd *cobra.Command, given int) bool {
	return strings.Contains(cmd.Use, "...") || given < len(strings.Fields(cmd.Use))-1
}
