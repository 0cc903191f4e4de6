package alert

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/dustin/go-humanize"
	"github.com/rivo/uniseg"

	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestSplit(t *testing.T) {
	t.Parallel()
	family, flag := "👩‍👩‍👧‍👦", "🇩🇪" // 11 and 4 UTF-16 units
	for _, c := range []struct {
		name, text string
		room       int
		want       []string
	}{
		{"nothing", "", 10, []string{""}},
		{"just fits", "0123456789", 10, []string{"0123456789"}},
		{"one more", "0123456789x", 10, []string{"0123456789", "x"}},
		{"at the end of a line", "one two\nthree", 10, []string{"one two\n", "three"}},
		{"at a space", "one two three", 10, []string{"one two ", "three"}},
		{"a line that ends too early", "a\nbcdefghijkl", 10, []string{"a\nbcdefghi", "jkl"}},
		{"between families", family + family, 21, []string{family, family}},
		{"between flags", flag + flag + flag, 11, []string{flag + flag, flag}},
		{"a letter with its marks", "aaaaaaaaae\u0301", 10, []string{"aaaaaaaaa", "e\u0301"}},
		{"a letter with too many marks", "e" + strings.Repeat("\u0301", 14), 10, []string{"e" + strings.Repeat("\u0301", 9), strings.Repeat("\u0301", 5)}},
		{"other ends of lines", "a\r\nb\x00\x1b[2J\xff", 20, []string{"a\nb\uFFFD\uFFFD[2J\uFFFD"}},
	} {
		if got := splitText(c.text, c.room, wire.UTF16Len[string]); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q; want %q", c.name, got, c.want)
		}
	}
	got := splitText(strings.Repeat("🙂", 100_000), 1000, wire.UTF16Len[string])
	if last := got[len(got)-1]; len(got) != MaxParts || !strings.HasSuffix(last, "🙂\n… 90,030 more characters") {
		t.Errorf("100,000 characters: got %d parts, the last ends %q", len(got), last[len(last)-40:])
	}
}

// Every part is valid and within the limit, and no character that fits is split. Together
// the parts equal the text, or end with a count of what was omitted.
func FuzzSplit(f *testing.F) {
	for _, s := range []string{"", "a\r\nb", "👩‍👩‍👧‍👦🇩🇪🇩🇪e\u0301", strings.Repeat("word ", 900), strings.Repeat("<🙂\n", 700), "\xff\x00", "e" + strings.Repeat("\u0301", 500)} {
		f.Add(s, 100)
	}
	f.Fuzz(func(t *testing.T, text string, limit int) {
		if limit < 100 || limit > 5000 {
			limit = 100
		}
		for name, size := range map[string]func(string) int{
			"bytes": byteLen, "units": wire.UTF16Len[string],
			"slack": func(s string) int { return wire.UTF16Len(slackEscape.Replace(s)) },
		} {
			parts := splitText(text, limit, size)
			if len(parts) == 0 || len(parts) > MaxParts || !slices.Equal(parts, splitText(text, limit, size)) {
				t.Fatalf("%s: got %d parts; want 1 to %d, and the same each time", name, len(parts), MaxParts)
			}
			for i, p := range parts {
				if size(p) > limit || !utf8.ValidString(p) || p == "" && text != "" {
					t.Errorf("%s: part %d is %d long or not valid; want at most %d", name, i, size(p), limit)
				}
			}
			whole, all := sanitiseText(text), strings.Join(parts, "")
			if all == whole {
				continue
			}
			at := strings.LastIndex(all, "\n… ")
			if at < 0 || len(parts) != MaxParts || !strings.HasPrefix(whole, all[:at]) {
				t.Fatalf("%s: the parts are not the text", name)
			}
			rest := uniseg.GraphemeClusterCount(whole[at:])
			if want := fmt.Sprintf("\n… %s more characters", humanize.Comma(int64(rest))); all[at:] != want {
				t.Errorf("%s: got %q; want %q", name, all[at:], want)
			}
		}
	})
}

func BenchmarkSplit(b *testing.B) {
	text := strings.Repeat("the host build-7 was last seen on Friday 🙂\n", 2500)
	b.SetBytes(int64(len(text)))
	for b.Loop() {
		splitText(text, 1800, wire.UTF16Len[string])
	}
}
