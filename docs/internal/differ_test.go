package docs_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// masks replace the values that vary between runs. They are applied in order to both lines
// before a comparison.
var masks = []struct {
	what *regexp.Regexp
	mask string
}{
	{regexp.MustCompile(`\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z`), "TIME"},
	{regexp.MustCompile(`[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}`), "UUID"},
	{regexp.MustCompile(`\b[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}\b`), "FINGERPRINT"},
	{regexp.MustCompile(`\b[0-9a-f]{64}\b`), "HASH"},
	{regexp.MustCompile(`\b01[0-9A-HJKMNP-TV-Z]{24}\b`), "ID"},
	{regexp.MustCompile(`relay-\d{8}T\d{6}Z-\d{6}\.db`), "BACKUP"},
	{regexp.MustCompile(`(^|[\s(=])(\.{0,2}/|data/|before\.json)[^\s),:]*`), "${1}PATH"},
	{regexp.MustCompile(`[A-Za-z0-9+/_-]{31,}=?`), "KEY"},
	{regexp.MustCompile(`\d+(\.\d+)?(ms|µs|s|m|h)?(\d+(\.\d+)?(ms|s|m))*`), "N"},
	{regexp.MustCompile(`N (second|minute|hour|day)s?\b`), "AGE"},
	{regexp.MustCompile(`\s+`), " "},
}

func masked(line string) string {
	for _, m := range masks {
		line = m.what.ReplaceAllString(line, m.mask)
	}
	return strings.TrimSpace(line)
}

// differ describes the first difference between a command's output and the lines that a
// page shows, or returns "". In want, "…" matches any text or, alone on a line, any
// number of lines. If open is set, extra output is allowed.
func differ(got, want []string, open bool) string {
	if len(want) == 0 { // the page shows no output
		return ""
	}
	g := 0
	for w := 0; w < len(want); w++ {
		if strings.TrimSpace(want[w]) == "…" {
			if w == len(want)-1 {
				return ""
			}
			for g < len(got) && !linesMatch(got[g], want[w+1]) {
				g++
			}
			continue
		}
		if g == len(got) {
			return fmt.Sprintf("shown, not printed: %q", want[w])
		}
		if !linesMatch(got[g], want[w]) {
			return fmt.Sprintf("printed %q, shown %q", masked(got[g]), masked(want[w]))
		}
		g++
	}
	if g < len(got) && !open {
		return fmt.Sprintf("printed, not shown: %q", got[g])
	}
	return ""
}

func linesMatch(got, want string) bool {
	parts := strings.Split(want, "…")
	if len(parts) == 1 {
		return masked(got) == masked(want)
	}
	for i, p := range parts {
		parts[i] = regexp.QuoteMeta(masked(p))
	}
	return regexp.MustCompile("^" + strings.Join(parts, ".*") + "$").MatchString(masked(got))
}

func TestDiffer(t *testing.T) {
	tests := []struct {
		name, got, want string
		open, same      bool
	}{
		{"numbers and times", "taken 2026-12-01T05:04:02.863Z, 4 items after 18ms", "taken 2026-11-30T13:39:45.978Z, 12 items after 1.2s", false, true},
		{"ages in other units", "up 1 second, 2 minutes old", "up 12 seconds, 1 hour old", false, true},
		{"another word", "3 items refused", "3 items accepted", false, false},
		{"paths", "from /tmp/a/relay.key (new)", "from data/relay.key (new)", false, true},
		{"a line more", "a\nb", "a", false, false},
		{"a line more of what goes on", "a\nb", "a", true, true},
		{"a line less", "a", "a\nb", false, false},
		{"lines left out", "a\nb\nc\nd", "a\n…\nd", false, true},
		{"the wrong end after lines left out", "a\nb\nc", "a\n…\nd", false, false},
		{"a part left out", `{"epoch":"x","limits":{"a":1}}`, `{"epoch":"…","limits":{…}}`, false, true},
		{"a wrong part beside one left out", `{"epoch":"x","bounds":{"a":1}}`, `{"epoch":"…","limits":{…}}`, false, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			why := differ(strings.Split(tt.got, "\n"), strings.Split(tt.want, "\n"), tt.open)
			if (why == "") != tt.same {
				t.Errorf("got %q; want the same: %v", why, tt.same)
			}
		})
	}
}
