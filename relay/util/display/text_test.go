package display

import "testing"

func TestUntrustedText(t *testing.T) {
	for _, tt := range []struct{ name, got, want string }{
		{"controls", Line("a\x1b[2J\u009b\n\u2028\xff"), "a?[2J????"},
		{"bidi controls", Line("a\u202a\u202eb\u2066\u2069"), "a??b??"},
		{"ordinary writing", Line("é\u00a0👩\u200d💻א\u200f"), "é\u00a0👩\u200d💻א\u200f"},
		{"several lines", Lines("a\r\n\tb\r\u202e"), "a\n\tb??"},
		{"label", Label("a\u200d\n\u202eb", 9, '_'), "a___b"},
		{"label cut before a surrogate pair", Label("a💻💻", 4, '?'), "a💻"},
	} {
		if tt.got != tt.want {
			t.Errorf("%s: got %q; want %q", tt.name, tt.got, tt.want)
		}
	}
}
