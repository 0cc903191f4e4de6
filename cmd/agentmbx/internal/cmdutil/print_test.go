package cmdutil

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
)

func TestSpan(t *testing.T) {
	for text, want := range map[string]time.Duration{"90m": 90 * time.Minute, "7d": 7 * 24 * time.Hour, "0s": 0, "-1h": 0, "d": 0, "1.5d": 0, "70000d": 0, "": 0, "soon": 0} {
		got, err := Span(text, "--for")
		if got != want || (err == nil) != (want > 0) || err != nil && ExitCode(err) != CodeUsage {
			t.Errorf("%q: got %v, %v; want %v", text, got, err, want)
		}
	}
}

func TestPrintable(t *testing.T) {
	tests := []struct{ name, in, line, body string }{
		{"plain", "naïve 日本 👩‍💻", "naïve 日本 👩‍💻", "naïve 日本 👩‍💻"},
		{"escape", "a\x1b[2Jb", "a?[2Jb", "a?[2Jb"},
		{"eight-bit escape", "a\u009b2Jb", "a?2Jb", "a?2Jb"},
		{"newline and tab", "a\n\tb", "a??b", "a\n\tb"},
		{"carriage return", "good\rbad", "good?bad", "good?bad"},
		{"lines of Windows", "a\r\nb", "a??b", "a\nb"},
		{"delete and NUL", "\x7f\x00", "??", "??"},
		{"line separators", "a\u2028b\u2029", "a?b?", "a?b?"},
		{"direction override", "a\u202eb\u2066c", "a?b?c", "a?b?c"},
		{"no UTF-8", "a\xffb", "a?b", "a?b"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := Printable(tt.in); got != tt.line {
				t.Errorf("line: got %q; want %q", got, tt.line)
			}
			if got := display.Lines(tt.in); got != tt.body {
				t.Errorf("body: got %q; want %q", got, tt.body)
			}
		})
	}
}

// What is printed as JSON says what it is about, and holds nothing that a
// terminal obeys.
func TestPrintJSONIsSafeAndExact(t *testing.T) {
	in := map[string]string{"k\u0085": "a\x1b[2J\u009b2J\x7f\u2028\u202e\u2066 <naïve> 日本\n\t👩‍💻"}
	var out strings.Builder
	if err := PrintJSON(&out, in); err != nil {
		t.Fatal(err)
	}
	for _, r := range strings.ReplaceAll(out.String(), "\n", "") {
		if display.Unsafe(r) {
			t.Errorf("got %q in %q; want it escaped", r, out.String())
		}
	}
	got := map[string]string{}
	if err := json.Unmarshal([]byte(out.String()), &got); err != nil || got["k\u0085"] != in["k\u0085"] {
		t.Errorf("got %q, %v; want %q", got, err, in)
	}
}

func TestParseAge(t *testing.T) {
	for in, want := range map[string]time.Duration{
		"30d": 720 * time.Hour, "0d": 0, "12h": 12 * time.Hour, "1h30m": 90 * time.Minute, "36500d": 36_500 * 24 * time.Hour,
	} {
		if got, err := ParseAge(in); err != nil || got != want {
			t.Errorf("%s: got %s, %v; want %s", in, got, err, want)
		}
	}
	for _, in := range []string{"", "d", "30", "-1d", "+1d", "-1h", "1.5d", "36501d", "999999999999d", "1d12h", "soon"} {
		if got, err := ParseAge(in); err == nil {
			t.Errorf("%q: got %s; want an error", in, got)
		}
	}
}

func TestExitCode(t *testing.T) {
	base := errors.New("no")
	tests := []struct {
		name string
		err  error
		want int
	}{
		{"done", nil, 0},
		{"failed", base, 1},
		{"usage", Usage(base), 2},
		{"refused", Refused(base), 3},
		{"not found", NotFound(base), 4},
		{"unhealthy", Unhealthy(base), 5},
		{"wrapped", fmt.Errorf("serve: %w", Refused(base)), 3},
		{"usage of nil", Usage(nil), 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := ExitCode(tt.err); got != tt.want {
				t.Errorf("got %d; want %d", got, tt.want)
			}
			if tt.want != 0 && !errors.Is(tt.err, base) {
				t.Errorf("got %v; want it to wrap %v", tt.err, base)
			}
		})
	}
}

func TestOneLine(t *testing.T) {
	if got, want := OneLine(errors.New("a\n\n\tb\r\nc")), "a; b; c"; got != want {
		t.Errorf("got %q; want %q", got, want)
	}
}
