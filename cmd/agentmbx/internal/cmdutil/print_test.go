package cmdutil

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func TestPrintable(t *testing.T) {
	tests := []struct{ name, in, line, body string }{
		{"plain", "naïve 日本 👩‍💻", "naïve 日本 👩‍💻", "naïve 日本 👩‍💻"},
		{"escape", "a\x1b[2Jb", "a?[2Jb", "a?[2Jb"},
		{"eight-bit escape", "a\u009b2Jb", "a?2Jb", "a?2Jb"},
		{"newline and tab", "a\n\tb", "a??b", "a\n\tb"},
		{"carriage return", "good\rbad", "good?bad", "good?bad"},
		{"Windows line endings", "a\r\nb", "a??b", "a\nb"},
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

// PrintJSON escapes terminal control characters without changing the decoded value.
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

func TestExitCode(t *testing.T) {
	base := errors.New("no")
	tests := []struct {
		name string
		err  error
		want int
	}{
		{"done", nil, 0},
		{"failed", base, 1},
		{"usage", errkind.Usage(base), 2},
		{"refused", errkind.Refused(base), 3},
		{"not found", errkind.NotFound(base), 4},
		{"unhealthy", errkind.Unhealthy(base), 5},
		{"wrapped", fmt.Errorf("serve: %w", errkind.Refused(base)), 3},
		{"usage of nil", errkind.Usage(nil), 0},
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
