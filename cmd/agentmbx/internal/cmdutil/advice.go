package cmdutil

import (
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin/describe"
)

// Suggest adds the command's --home, --context or other target to the commands that text
// suggests. text must not contain what a user wrote, except in double quotes.
func (e Streams) Suggest(text string) string { return e.Target.Apply(text) }

// SuggestAll is [Streams.Suggest] for each of several lines.
func (e Streams) SuggestAll(lines []string) []string {
	lines = slices.Clone(lines)
	for i, line := range lines {
		lines[i] = e.Suggest(line)
	}
	return lines
}

// SuggestInFacts is [Streams.Suggest] for the facts that give advice.
func (e Streams) SuggestInFacts(facts describe.Facts) describe.Facts {
	return facts.MapAdvice(e.Suggest)
}

// Advise prints a note or warning on stderr, after [Streams.Suggest]. The caller makes untrusted
// text [Printable].
func (e Streams) Advise(text string) { fmt.Fprintln(e.Err, e.Suggest(text)) }

// Advice is like [Lines], for lines that may suggest commands.
func Advice(value any, lines ...string) *Result {
	return &Result{value: value, print: func(e Streams) error { return PrintLines(e.Out, e.SuggestAll(lines)...) }}
}
