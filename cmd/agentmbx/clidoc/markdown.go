package clidoc

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// Markdown makes a page for each command, and README.md, which lists them. Mark is
// what each begins with, in a comment.
func Markdown(root *cobra.Command, mark string) []Page {
	var pages []Page
	var index strings.Builder
	fmt.Fprintf(&index, "# Command reference\n\n<!-- %s -->\n\n", mark)
	index.WriteString("Every command has `-h`, with the same text and an example.\n\n| command | description |\n|---|---|\n")
	for _, cmd := range Commands(root) {
		pages = append(pages, Page{fileName(cmd) + ".md", markdown(cmd, mark)})
		fmt.Fprintf(&index, "| %s | %s |\n", link(cmd), cell(cmd.Short))
	}
	return append(pages, Page{"README.md", []byte(index.String())})
}

func markdown(cmd *cobra.Command, mark string) []byte {
	var b strings.Builder
	fmt.Fprintf(&b, "# %s\n\n<!-- %s -->\n\n", cmd.CommandPath(), mark)
	if cmd.Long != "" {
		fmt.Fprintf(&b, "%s.\n\n", prose(cmd.Short))
	}
	fmt.Fprintf(&b, "```\n%s\n```\n\n", synopsis(cmd))
	for _, p := range describe(cmd) {
		if p.verbatim {
			fmt.Fprintf(&b, "```\n%s\n```\n\n", p.text)
		} else {
			fmt.Fprintf(&b, "%s\n\n", prose(p.text))
		}
	}
	if list := children(cmd); len(list) > 0 {
		b.WriteString("## Commands\n\n| command | description |\n|---|---|\n")
		for _, c := range list {
			fmt.Fprintf(&b, "| %s | %s |\n", link(c), cell(c.Short))
		}
		b.WriteString("\n")
	}
	if list := options(cmd); len(list) > 0 {
		b.WriteString("## Options\n\n| option | default | description |\n|---|---|---|\n")
		for _, o := range list {
			name := o.names
			if o.value != "" {
				name += o.join + o.value
			}
			def := cell(o.def)
			if o.typed {
				def = "`" + def + "`"
			}
			fmt.Fprintf(&b, "| `%s` | %s | %s |\n", cell(name), def, cell(o.usage))
		}
		b.WriteString("\n")
	}
	if cmd.Example != "" {
		fmt.Fprintf(&b, "## Examples\n\n```\n%s\n```\n\n", unindent(cmd.Example))
	}
	if up := cmd.Parent(); up != nil {
		fmt.Fprintf(&b, "Part of %s.\n", link(up))
	}
	return []byte(strings.TrimRight(b.String(), "\n") + "\n")
}

func link(cmd *cobra.Command) string {
	return fmt.Sprintf("[%s](%s.md)", cmd.CommandPath(), fileName(cmd))
}

// prose is text that Markdown takes for nothing else.
func prose(text string) string {
	lines := strings.Split(special.Replace(text), "\n")
	for i, l := range lines {
		if l != "" && strings.ContainsRune("-+>=", rune(l[0])) { // a list, a quote, a heading
			lines[i] = `\` + l
		}
	}
	return strings.Join(lines, "\n")
}

var special = strings.NewReplacer(`\`, `\\`, "`", "\\`", `*`, `\*`, `_`, `\_`, `<`, `\<`, `[`, `\[`, `#`, `\#`)

// cell is a text of a table: a line, with its bars kept apart from those of the table.
func cell(text string) string {
	return strings.ReplaceAll(strings.Join(strings.Fields(text), " "), "|", `\|`)
}
