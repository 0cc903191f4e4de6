package clidoc

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// Markdown returns a page for each command and a README.md that lists them. Each page has
// mark in an HTML comment at the top.
func Markdown(root *cobra.Command, mark string) []Page {
	var pages []Page
	var index strings.Builder
	fmt.Fprintf(&index, "# Command reference\n\n<!-- %s -->\n\n", mark)
	index.WriteString("Every command has `-h`, with the same text and an example.\n\n| command | description |\n|---|---|\n")
	for _, cmd := range Commands(root) {
		pages = append(pages, Page{fileName(cmd) + ".md", renderMarkdownPage(cmd, mark)})
		fmt.Fprintf(&index, "| %s | %s |\n", commandLink(cmd), escapeCell(cmd.Short))
	}
	return append(pages, Page{"README.md", []byte(index.String())})
}

func renderMarkdownPage(cmd *cobra.Command, mark string) []byte {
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
		b.WriteString("## Options\n\n| option | default | description |\n|---|---|---|\n")
		for _, o := range list {
			name := o.names
			if o.value != "" {
				name += o.separator + o.value
			}
			def := escapeCell(o.def)
			if o.literal {
				def = "`" + def + "`"
			}
			fmt.Fprintf(&b, "| `%s` | %s | %s |\n", escapeCell(name), def, escapeCell(o.usage))
		}
		b.WriteString("\n")
	}
	if cmd.Example != "" {
		fmt.Fprintf(&b, "## Examples\n\n```\n%s\n```\n\n", unindent(cmd.Example))
	}
	if up := cmd.Parent(); up != nil {
		fmt.Fprintf(&b, "Part of %s.\n", commandLink(up))
	}
	return []byte(strings.TrimRight(b.String(), "\n") + "\n")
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
