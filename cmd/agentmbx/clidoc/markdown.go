package clidoc

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// Markdown returns a page for each command and a README.md that lists them. Each page has
// mark in an HTML comment at the top. The options that select a relay are described only in
// README.md, and the pages link to it.
func Markdown(root *cobra.Command, mark string) []Page {
	var pages []Page
	var index strings.Builder
	connection := connectionOptions(root)
	fmt.Fprintf(&index, "# Command reference\n\n<!-- %s -->\n\n", mark)
	index.WriteString("Every command has `-h`, with the same text and an example.\n\n| command | description |\n|---|---|\n")
	for _, cmd := range Commands(root) {
		pages = append(pages, Page{fileName(cmd) + ".md", renderMarkdownPage(cmd, mark, connection)})
		fmt.Fprintf(&index, "| %s | %s |\n", commandLink(cmd), escapeCell(cmd.Short))
	}
	if len(connection) > 0 {
		index.WriteString("\n## Connection options\n\nThese options select the relay on which a command works. Each command's page lists those that it accepts.\n\n")
		writeOptionTable(&index, connection)
	}
	return append(pages, Page{"README.md", []byte(index.String())})
}

func renderMarkdownPage(cmd *cobra.Command, mark string, connection []option) []byte {
	var b strings.Builder
	fmt.Fprintf(&b, "# %s\n\n<!-- %s -->\n\n", cmd.CommandPath(), mark)
	if cmd.Long != "" {
		fmt.Fprintf(&b, "%s.\n\n", escapeMarkdown(cmd.Short))
	}
	fmt.Fprintf(&b, "```\n%s\n```\n\n", synopsis(cmd))
	for _, p := range descriptionBlocks(cmd) {
		if p.verbatim {
			fmt.Fprintf(&b, "```\n%s\n```\n\n", p.text)
		} else {
			fmt.Fprintf(&b, "%s\n\n", escapeMarkdown(p.text))
		}
	}
	if list := visibleChildren(cmd); len(list) > 0 {
		b.WriteString("## Commands\n\n| command | description |\n|---|---|\n")
		for _, c := range list {
			fmt.Fprintf(&b, "| %s | %s |\n", commandLink(c), escapeCell(c.Short))
		}
		b.WriteString("\n")
	}
	if list := listOptions(cmd); len(list) > 0 {
		writeOptions(&b, list, connection)
	}
	if cmd.Example != "" {
		fmt.Fprintf(&b, "## Examples\n\n```\n%s\n```\n\n", unindent(cmd.Example))
	}
	if up := cmd.Parent(); up != nil {
		fmt.Fprintf(&b, "Part of %s.\n", commandLink(up))
	}
	return []byte(strings.TrimRight(b.String(), "\n") + "\n")
}

// connectionFlags select the relay on which a command works.
var connectionFlags = []string{"--ca-file", "--config", "--context", "--store-dir", "--token-file", "--url"}

// connectionOptions returns connectionFlags as described by the first command that has them all, or
// nil if none has.
func connectionOptions(root *cobra.Command) []option {
	for _, cmd := range Commands(root) {
		list := slices.DeleteFunc(listOptions(cmd), func(o option) bool { return !slices.Contains(connectionFlags, o.names) })
		if len(list) == len(connectionFlags) {
			return list
		}
	}
	return nil
}

// writeOptions writes a page's options. One that has the name of a connection option, but another
// description or default, stays in the page's own table.
func writeOptions(b *strings.Builder, list, connection []option) {
	var own []option
	var linked []string
	for _, o := range list {
		if slices.Contains(connection, o) {
			linked = append(linked, "`"+o.names+"`")
		} else {
			own = append(own, o)
		}
	}
	b.WriteString("## Options\n\n")
	if len(own) > 0 {
		writeOptionTable(b, own)
		b.WriteString("\n")
	}
	if len(linked) > 0 {
		fmt.Fprintf(b, "[Connection options](README.md#connection-options): %s.\n\n", strings.Join(linked, ", "))
	}
}

func writeOptionTable(b *strings.Builder, list []option) {
	b.WriteString("| option | default | description |\n|---|---|---|\n")
	for _, o := range list {
		name := o.names
		if o.value != "" {
			name += o.separator + o.value
		}
		def := escapeCell(o.def)
		if o.literal {
			def = "`" + def + "`"
		}
		fmt.Fprintf(b, "| `%s` | %s | %s |\n", escapeCell(name), def, escapeCell(o.usage))
	}
}

func commandLink(cmd *cobra.Command) string {
	return fmt.Sprintf("[%s](%s.md)", cmd.CommandPath(), fileName(cmd))
}

// escapeMarkdown escapes text so that Markdown renders it literally.
func escapeMarkdown(text string) string {
	lines := strings.Split(markdownSpecial.Replace(text), "\n")
	for i, l := range lines {
		if l != "" && strings.ContainsRune("-+>=", rune(l[0])) { // would start a list, quote or heading
			lines[i] = `\` + l
		}
	}
	return strings.Join(lines, "\n")
}

var markdownSpecial = strings.NewReplacer(`\`, `\\`, "`", "\\`", `*`, `\*`, `_`, `\_`, `<`, `\<`, `[`, `\[`, `#`, `\#`)

// escapeCell formats text as a table cell, on one line and with | escaped.
func escapeCell(text string) string {
	return strings.ReplaceAll(strings.Join(strings.Fields(text), " "), "|", `\|`)
}
