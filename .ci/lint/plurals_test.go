package lint

import (
	"regexp"
	"strings"
	"testing"
)

var (
	// countedPlural matches a formatted number before a plural noun or verb, and "(s)". It allows
	// "bytes", because no size in a message is as small as one.
	countedPlural = regexp.MustCompile(`%(?:\[\d\])?d ((?:[a-z0-9-]+ ){0,2}?)([a-z]{2,}[^\Wsui]s|are|were|have)\b|[a-z ] [a-z]+\(e?s\)[ :,.]+[a-z%]`)

	// notCount matches a number that is a fixed limit or that identifies something.
	notCount = regexp.MustCompile(`(at most|more than|over|1 to|exceeds|former keys|keys or|entries,) %d|%d (bytes|of|to|for|and|or|in|on|is|has|was|does)\b|` +
		`(entry|item|line|port|process|rotation|run|schema|version) %d`)

	// constantLimit matches an argument that is named like a limit, and that no setting changes.
	constantLimit = regexp.MustCompile(`[ .](max|Max)[A-Z]\w*[,)]`)
)

// A message must not print "1 hosts". The scripts' output is checked too, but covers fewer messages.
func TestCountsUsePlural(t *testing.T) {
	t.Parallel()
	for _, f := range readAll(t, isProgram) {
		if strings.HasPrefix(f.name, "cmd/agentmbx/bench/") {
			continue
		}
		for line := range strings.Lines(f.text) {
			if found := findCountedPlural(line); found != "" {
				t.Errorf("%s: %q is wrong for 1: use display.Plural", f.name, found)
			}
		}
	}
}

func findCountedPlural(line string) string {
	if strings.HasPrefix(strings.TrimSpace(line), "//") || constantLimit.MatchString(line) {
		return ""
	}
	return countedPlural.FindString(notCount.ReplaceAllString(line, ""))
}

func TestPluralRuleFindsMistakes(t *testing.T) {
	t.Parallel()
	for line, wrong := range map[string]bool{
		`fmt.Sprintf("%d hosts", n)`:                 true,
		`fmt.Sprintf("%d of %d held items", n, all)`: true,
		`fmt.Sprintf("%d are waiting", n)`:           true,
		`errors.New("the host(s) did not respond")`:  true,
		`fmt.Sprintf("at most %d hosts", limit)`:     false,
		`fmt.Sprintf("%d queued, %d bytes", n, b)`:   false,
	} {
		if got := findCountedPlural(line) != ""; got != wrong {
			t.Errorf("%s: got %t; want %t", line, got, wrong)
		}
	}
}
