// Package input parses values that people type or save: words, numbers, sizes,
// durations, times and paths. Ordinary variations give the same result as the clean form,
// and ambiguous ones return an error. Errors never repeat the input, which may be a
// misplaced secret. Signed protocol data does not go through this package.
package input

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
	"unicode"

	textunicode "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// NewReader removes a byte order mark from r and, if it marks UTF-16, converts the
// text to UTF-8. Other bytes are unchanged.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, textunicode.BOMOverride(transform.Nop))
}

// Text decodes a text file like [NewReader] and converts CRLF line endings to LF.
func Text(file []byte) []byte {
	text, _ := io.ReadAll(NewReader(bytes.NewReader(file))) // malformed UTF-16 becomes U+FFFD
	return bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
}

// Value returns the single value in a file, such as a key: [Text], then [Trim].
func Value(file []byte) string { return Trim(string(Text(file))) }

// Trim removes surrounding white space, invisible characters and matching quotes.
func Trim(s string) string {
	s = strings.TrimFunc(s, invisible)
	for _, pair := range [][2]string{{`"`, `"`}, {"'", "'"}, {"“", "”"}, {"‘", "’"}} {
		rest, opens := strings.CutPrefix(s, pair[0])
		if inner, closes := strings.CutSuffix(rest, pair[1]); opens && closes {
			return strings.TrimFunc(inner, invisible)
		}
	}
	return s
}

func invisible(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) }

// Bool parses true, yes, on, enabled or 1, and their opposites, in any case.
func Bool(s string) (bool, error) {
	switch strings.ToLower(Trim(s)) {
	case "1", "t", "true", "y", "yes", "on", "enable", "enabled":
		return true, nil
	case "0", "f", "false", "n", "no", "off", "disable", "disabled", "none":
		return false, nil
	}
	return false, errors.New("expected true or false")
}

// Choice returns the choice that s names. It ignores case and treats "_" as "-".
func Choice(s string, choices ...string) (string, error) {
	s = strings.ReplaceAll(Trim(s), "_", "-")
	i := slices.IndexFunc(choices, func(c string) bool { return strings.EqualFold(s, strings.ReplaceAll(c, "_", "-")) })
	if i < 0 {
		return "", errors.New("expected one of " + strings.Join(choices, ", "))
	}
	return choices[i], nil
}

// ShellQuote returns s as one word of an sh command, for commands that the user is
// asked to run.
func ShellQuote(s string) string {
	const safe = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_=./:@%+,"
	if s != "" && strings.Trim(s, safe) == "" {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
