package display

import (
	"testing"
	"unicode"
)

func TestUnsafeAgreesWithTheUnicodeCategories(t *testing.T) {
	for r := range rune(unicode.MaxRune + 1) {
		isMark := r == 0x061c || r == 0x200e || r == 0x200f
		reorders := unicode.Is(unicode.Bidi_Control, r) && !isMark
		want := reorders || r == unicode.ReplacementChar || unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp)
		if got := Unsafe(r); got != want {
			t.Errorf("%U: got %t; want %t", r, got, want)
		}
	}
}
