package backupcmd

import (
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/charmbracelet/x/ansi"

	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

var (
	titleStyle     = ansi.Style{}.Bold()
	labelStyle     = ansi.Style{}.ForegroundColor(ansi.Cyan)
	severityStyles = map[health.Severity]ansi.Style{
		health.Warning:  ansi.Style{}.ForegroundColor(ansi.Yellow),
		health.Critical: ansi.Style{}.Bold().ForegroundColor(ansi.Red),
	}
)

// paint makes text printable, and styles it.
func paint(style ansi.Style, text string) string {
	text = cmdutil.Printable(text)
	if len(style) == 0 || os.Getenv("NO_COLOR") != "" {
		return text
	}
	return style.Styled(text)
}

// printSummary prints s on a terminal. Unless height is 0, it shortens the warnings to fit that many lines.
func printSummary(w io.Writer, s describe.Summary, height int) error {
	const indent = "  "
	width, _ := cmdutil.TerminalSize(w)
	var text strings.Builder
	title := wrapWords(s.Title, width)
	for _, line := range title {
		fmt.Fprintln(&text, paint(titleStyle, line))
	}
	layout := describe.Layout{Width: width - len(indent), Wrap: wrapWords, DetailsHint: "add --details"}
	if height > 0 {
		layout.Height = max(1, height-len(title))
	}
	rows, warnings := s.Lines(layout)
	for _, f := range rows {
		fmt.Fprintln(&text, indent+paint(labelStyle, f.Label)+paint(severityStyles[f.Severity], f.Value))
	}
	for _, f := range warnings {
		fmt.Fprintln(&text, indent+paint(severityStyles[f.Severity], f.Label+f.Value))
	}
	_, err := io.WriteString(w, text.String())
	return err
}

// wrapWords makes text printable and breaks it at spaces. ansi.Wrap would also break flags and
// names at their hyphens.
func wrapWords(text string, width int) (lines []string) {
	for word := range strings.SplitSeq(cmdutil.Printable(text), " ") {
		if last := len(lines) - 1; last >= 0 && ansi.StringWidth(lines[last]+" "+word) <= width {
			lines[last] += " " + word
		} else {
			lines = append(lines, strings.Split(ansi.Hardwrap(word, width, true), "\n")...)
		}
	}
	return lines
}
