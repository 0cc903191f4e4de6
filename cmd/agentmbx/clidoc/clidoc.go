// Package clidoc generates Markdown and man pages from cobra commands.
//
// Each page has the same text as the command's help. The output is reproducible: it
// does not depend on the machine or the date.
package clidoc

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// A Page is one generated documentation file.
type Page struct {
	Name string // base name
	Text []byte
}

// Write writes pages to dir, creating it if necessary.
func Write(dir string, pages []Page) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for _, p := range pages {
		if err := os.WriteFile(filepath.Join(dir, p.Name), p.Text, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// Commands returns root and its visible descendants, parents first.
func Commands(root *cobra.Command) []*cobra.Command {
	list := []*cobra.Command{root}
	for _, c := range visibleChildren(root) {
		list = append(list, Commands(c)...)
	}
	return list
}

func visibleChildren(cmd *cobra.Command) (list []*cobra.Command) {
	for _, c := range cmd.Commands() {
		if c.IsAvailableCommand() { // not hidden, not deprecated, not the help command
			list = append(list, c)
		}
	}
	slices.SortFunc(list, func(a, b *cobra.Command) int { return cmp.Compare(a.Name(), b.Name()) })
	return list
}

// fileName returns the man page name of cmd, such as agentmbx-relay-serve.
func fileName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// synopsis returns the usage line of cmd.
func synopsis(cmd *cobra.Command) string {
	if len(visibleChildren(cmd)) > 0 && len(listOptions(cmd)) == 0 {
		return cmd.CommandPath() + " COMMAND"
	}
	line := cmd.CommandPath() + strings.TrimPrefix(cmd.Use, cmd.Name())
	if len(listOptions(cmd)) > 0 && !strings.Contains(line, "--") {
		line += " [options]"
	}
	return line
}

// listOptions returns the visible flags of cmd, except -h.
func listOptions(cmd *cobra.Command) (list []option) {
	cmd.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden && f.Deprecated == "" && f.Name != "help" {
			list = append(list, readOption(f))
		}
	})
	cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden && f.Name != "help" {
			list = append(list, readOption(f))
		}
	})
	return list
}

type option struct {
	names     string // "-s, --sort"
	value     string // "ORDER", or "" if the flag takes no value
	separator string // " ", or "" before an optional value: [=MODE]
	usage     string
	def       string // the default, or "" if none is shown
	literal   bool   // def is a literal value, not a description
}

// defaultInUsage matches a default that a flag's usage describes because it is computed at
// run time.
var defaultInUsage = lazyregexp.New(` \(default:? (.*)\)$`)

// valueNames maps the type names that pflag gives unnamed values to placeholders.
var valueNames = map[string]string{"string": "TEXT", "strings": "TEXT", "stringArray": "TEXT", "int": "NUMBER", "float": "NUMBER", "duration": "DURATION"}

func readOption(f *pflag.Flag) option {
	name, usage := pflag.UnquoteUsage(f)
	o := option{names: "--" + f.Name, value: cmp.Or(valueNames[name], strings.ToUpper(name)), separator: " ", usage: usage}
	if f.Shorthand != "" {
		o.names = "-" + f.Shorthand + ", " + o.names
	}
	if f.NoOptDefVal != "" && f.Value.Type() != "bool" { // the value is optional
		o.value, o.separator = "[="+o.value+"]", ""
		if name == "string" { // the usage does not name the value, so show only the flag
			o.value, o.separator = "", " "
		}
	}
	if m := defaultInUsage().FindStringSubmatch(o.usage); m != nil {
		o.usage, o.def = strings.TrimSuffix(o.usage, m[0]), m[1]
		return o
	}
	switch f.DefValue {
	case "", "false", "0", "0s", "[]":
	default:
		o.def, o.literal = abbreviateHome(f.DefValue), true
	}
	return o
}

// abbreviateHome replaces the home folder at the start of def with ~.
func abbreviateHome(def string) string {
	if home, err := os.UserHomeDir(); err == nil && home != "/" {
		if def == home {
			return "~"
		}
		if rest, ok := strings.CutPrefix(def, home+string(filepath.Separator)); ok {
			return "~/" + filepath.ToSlash(rest)
		}
	}
	return def
}

// A block is a paragraph or a run of preformatted lines in a help text.
type block struct {
	verbatim bool
	text     string
}

// splitBlocks splits a help text into blocks. Indented lines are preformatted.
func splitBlocks(text string) (list []block) {
	open := false // the next line may extend the last block
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, " \n")
		verbatim := strings.HasPrefix(line, "  ")
		switch {
		case line == "":
			open = false
			continue
		case verbatim:
			line = strings.TrimPrefix(line, "  ")
		}
		if open && list[len(list)-1].verbatim == verbatim {
			list[len(list)-1].text += "\n" + line
		} else {
			list = append(list, block{verbatim, line})
		}
		open = true
	}
	return list
}

// descriptionBlocks returns the long description of cmd, or else its short one.
func descriptionBlocks(cmd *cobra.Command) []block {
	if cmd.Long != "" {
		return splitBlocks(cmd.Long)
	}
	return splitBlocks(cmd.Short + ".")
}

// unindent removes two leading spaces from each line.
func unindent(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		b.WriteString(strings.TrimPrefix(line, "  "))
	}
	return strings.TrimRight(b.String(), "\n")
}
