package describe

import (
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin/health"
)

// Summary is the short form of a result, for one screen of a terminal.
type Summary struct {
	Title    string
	Rows     Facts
	Warnings Facts // without labels, the most serious first
	Details  Facts // the long form, with IDs and every warning
}

// Layout is the space for the rows and warnings of a [Summary].
type Layout struct {
	Width  int
	Height int // 0 means no limit
	// Wrap makes text safe for the terminal, and breaks it into lines.
	Wrap func(text string, width int) []string
	// DetailsHint names the flag or key that shows the details.
	DetailsHint string
}

const (
	summaryLabelWidth = 9
	warningMark       = "! "
	omissionMark      = "[...]"
)

// Lines returns a Fact for each line of the screen, with its label padded. It shortens the longest
// warnings until the lines fit, and says so. It never omits a warning, even if they do not fit.
func (s Summary) Lines(l Layout) (rows, warnings Facts) {
	for _, f := range s.Rows {
		label := fmt.Sprintf("%-*s", summaryLabelWidth, f.Label)
		rows.addLines(f.Severity, label, l.Wrap(f.Value, max(1, l.Width-len(label))))
	}
	l.Width = max(len(omissionMark)+2, l.Width-len(warningMark))
	var heights []int
	total := len(rows)
	for _, f := range s.Warnings {
		height := len(l.Wrap(f.Value, l.Width))
		heights = append(heights, height)
		total += height
	}
	shortened := false
	if l.Height > 0 && total > l.Height {
		shortened = reduceHeights(heights, total+1-l.Height) // the hint takes a line
	}
	for i, f := range s.Warnings {
		warnings.addLines(f.Severity, warningMark, l.shorten(f.Value, heights[i]))
	}
	if shortened {
		warnings.addLines(health.Critical, "", l.Wrap("Read the whole warnings first: "+l.DetailsHint, l.Width))
	}
	return rows, warnings
}

// addLines puts label before the first line, and indents the others.
func (list *Facts) addLines(severity health.Severity, label string, lines []string) {
	for _, line := range lines {
		list.addAs(severity, label, line)
		label = strings.Repeat(" ", len(label))
	}
}

// reduceHeights takes up to excess lines from the largest heights, the last ones first, and leaves
// each at least one. It reports whether it took any.
func reduceHeights(heights []int, excess int) (reduced bool) {
	for excess > 0 && len(heights) > 0 && slices.Max(heights) > 1 {
		largest := slices.Max(heights)
		for i, height := range slices.Backward(heights) {
			if height == largest && excess > 0 {
				heights[i]--
				excess--
			}
		}
		reduced = true
	}
	return reduced
}

// shorten wraps text into at most height lines. It cuts the middle if it can, because a warning
// begins with the problem and ends with what to do.
func (l Layout) shorten(text string, height int) []string {
	lines := l.Wrap(text, l.Width)
	if len(lines) <= height {
		return lines
	}
	if height == 1 {
		return []string{l.Wrap(text, l.Width-len(omissionMark)-1)[0] + " " + omissionMark}
	}
	start := l.Wrap(text, (height-1)*l.Width/2)[0] + " " + omissionMark
	lines = l.Wrap(start, l.Width)
	end := ""
	for _, word := range slices.Backward(strings.Fields(text)) {
		end = " " + word + end
		longer := l.Wrap(start+end, l.Width)
		if len(longer) > height {
			break
		}
		lines = longer
	}
	return lines
}
