package postgres

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func FuzzText(f *testing.F) {
	for _, s := range []string{"", "plain é", "a\x00b", "\xff", "\xf4\x8f", "\U0010FF00", "\U0010FFFF\xf4", "\uFFFD", "\U0010FEFF"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		stored := encodeText(s)
		if !utf8.ValidString(stored) || strings.Contains(stored, "\x00") {
			t.Errorf("PostgreSQL cannot store %q", stored)
		}
		if got := decodeText([]byte(stored)); got != s {
			t.Errorf("got %q back; want %q", got, s)
		}
	})
}

func TestRewrite(t *testing.T) {
	for query, want := range map[string]string{
		"a = ? AND b = ?":                     "a = $1 AND b = $2",
		"(?2, ?, ?1, ?)":                      "($2, $3, $1, $4)",
		"t INDEXED BY t_x WHERE n = lower(?)": `t WHERE n = lower($1 COLLATE "C")`,
	} {
		if got := rewriteQuery(query); got != want {
			t.Errorf("got %q; want %q", got, want)
		}
	}
}
