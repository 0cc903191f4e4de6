package wire_test

import (
	"regexp"
	"testing"

	"github.com/agentmbx/agentmbx/relay/wire"
)

func FuzzVersion(f *testing.F) {
	for _, seed := range []string{"", "0.13.0", "0.13.1-0.20270109143906-464a0789ab12+dirty", "0.13.0 (devel)", "1\r\nx: 2", "é1"} {
		f.Add(seed)
	}
	longest := regexp.MustCompile(`^[0-9A-Za-z.+-]{0,32}`)
	f.Fuzz(func(t *testing.T, text string) {
		want := longest.FindString(text)
		if got := wire.ShortVersion(text); got != want {
			t.Errorf("ShortVersion(%q): got %q; want %q", text, got, want)
		}
		if got := wire.ValidVersion(text); got != (text != "" && text == want) {
			t.Errorf("ValidVersion(%q): got %t; want the opposite", text, got)
		}
	})
}
