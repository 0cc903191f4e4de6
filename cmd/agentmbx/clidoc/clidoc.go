// Package clidoc generates Markdown and man pages from cobra commands.
//
// Each page has the same text as the command's help. The output is reproducible: it
// does not depend on the machine or the date.
package clidoc

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// A Page is a file.
type Page struct {
	Name string // without a folder
	Text []byte
}

// Write writes pages into a folder, which it makes.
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

// Commands lists root and all below it that people may use, parents first.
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

// fileName is a command's path in the form that man pages have: agentmbx-relay-serve.
func fileName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// synopsis is how a command is called.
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

// listOptions lists a command's flags by name. -h, which each has, is not among them.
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
	value     string // "ORDER", "" for a flag without one
	separator string // " ", or "" where a value may be left away: [=MODE]
	usage     string
	def       string // "" when there is nothing to say
	typed     bool   // the default is a value as one would type it
}

// defaultInUsage is a default that the help text has to tell, since it is made later.
var defaultInUsage = regexp.MustCompile(` \(default:? (.*)\)$`)

// valueNames are what pflag calls a value that the help text gives no name.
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
	if m := defaultInUsage.FindStringSubmatch(o.usage); m != nil {
		o.usage, o.def = strings.TrimSuffix(o.usage, m[0]), m[1]
		return o
	}
	switch f.DefValue {
	case "", "false", "0", "0s", "[]":
	default:
		o.def, o.typed = abbreviateHome(f.DefValue), true
	}
	return o
}

// abbreviateHome is a default that may be a path, as everybody may read it.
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

// A block is a paragraph of a help text, or lines of it that stand as they are.
type block struct {
	verbatim bool
	text     string
}

// splitBlocks takes a help text apart. Lines that are indented stand as they are.
func splitBlocks(text string) (list []block) {
	open := false // the block before goes on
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

// descriptionBlocks is the whole of what a command's help says of it in prose.
func descriptionBlocks(cmd *cobra.Command) []block {
	if cmd.Long != "" {
		return splitBlocks(cmd.Long)
	}
	return splitBlocks(cmd.Short + ".")
}

// unindent takes the margin off examples.
func unindent(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		b.WriteString(strings.TrimPrefix(line, "  "))
	}
	return strings.TrimRight(b.String(), "\n")
}
