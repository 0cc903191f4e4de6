package lint

import (
	"go/scanner"
	"go/token"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// fixedDate does not match Go's layouts, whose year is 2006.
	fixedDate = regexp.MustCompile(`\b2(0[2-9]|[1-9]\d)\d[-/]\d\d?[-/]\d`)
	// datedArgument matches a date as the value of a flag or of a filter in the TUI.
	datedArgument = regexp.MustCompile(`(--[a-z-]+[ =]|\b(since|until|older):)["']?` + fixedDate.String())
)

// lastingDates lists the messages whose dates stay correct.
var lastingDates = []string{
	"Railway does not read railway.toml after 2026-12-01",
	"expected a time such as 2026-12-01 or",      // input.Future replaces it
	"expected one like 2026-11-20T08:00:00.000Z", // the format of an imported column
	`"2024-11-05"`, `"2025-03-26"`, // revisions of MCP
}

// An example with a fixed date is refused, or finds nothing, once that date has passed.
func TestExamplesDoNotExpire(t *testing.T) {
	t.Parallel()
	const advice = `has a fixed date: use a duration, "tomorrow 09:00" or YYYY-MM-DD`
	for _, p := range readAll(t, isPage) {
		for i, line := range strings.Split(p.text, "\n") {
			if datedArgument.MatchString(line) {
				t.Errorf("%s:%d: the example %s", p.name, i+1, advice)
			}
		}
	}
	files := token.NewFileSet()
	for _, f := range readAll(t, isProgram) {
		var s scanner.Scanner
		s.Init(files.AddFile(f.name, -1, len(f.text)), []byte(f.text), nil, 0)
		for at, kind, text := s.Scan(); kind != token.EOF; at, kind, text = s.Scan() {
			if kind != token.STRING || !fixedDate.MatchString(text) {
				continue
			}
			if !slices.ContainsFunc(lastingDates, func(m string) bool { return strings.Contains(text, m) }) {
				t.Errorf("%s: the string %s", files.Position(at), advice)
			}
		}
	}
}
