package display

import (
	"fmt"
	"slices"
	"strings"
)

// OneLine returns the text of err on one line. Joined errors and some of cobra's span several.
func OneLine(err error) string {
	lines := strings.FieldsFunc(err.Error(), func(r rune) bool { return r == '\n' || r == '\r' })
	for i, l := range lines {
		lines[i] = strings.TrimSpace(l)
	}
	return strings.Join(slices.Compact(lines), "; ") // a call and the Close after it may report the same failure
}

// FirstLine returns the first line of err, truncated, and the number of further lines.
func FirstLine(err error) string {
	text, more, cut := strings.Cut(err.Error(), "\n")
	if cut {
		return fmt.Sprintf("%.500s; and %d more", text, strings.Count(more, "\n")+1)
	}
	return fmt.Sprintf("%.500s", text)
}
