package alert

import (
	"cmp"
	"fmt"
	"strings"
	"unicode"

	"github.com/dustin/go-humanize"
	"github.com/rivo/uniseg"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

// headingReserve is the space reserved for a part's heading. It is constant so that the
// split depends only on the text, even if the relay's name changes between attempts.
const headingReserve = 200

// overflowReserve is the space that the last part reserves for the count of omitted characters.
const overflowReserve = 60

// splitText divides text into at most MaxParts parts of at most limit each, as measured by
// size, which must be additive over characters. If the text does not fit, the last part
// ends with a count of the rest. A part ends at a line break, or else at a space, if that
// leaves it more than half full. A grapheme cluster is split only if it exceeds limit by
// itself.
func splitText(text string, limit int, size func(string) int) []string {
	text = sanitiseText(text)
	var pieces []string
	for len(pieces) < MaxParts-1 {
		n := nextPartLength(text, limit, size)
		pieces = append(pieces, text[:n])
		if n == len(text) {
			return pieces
		}
		text = text[n:]
	}
	if nextPartLength(text, limit, size) == len(text) {
		return append(pieces, text)
	}
	n := nextPartLength(text, limit-overflowReserve, size)
	more := fmt.Sprintf("\n… %s more characters", humanize.Comma(int64(uniseg.GraphemeClusterCount(text[n:]))))
	return append(pieces, text[:n]+more)
}

func byteLen(s string) int { return len(s) }

// nextPartLength returns the length in bytes of the first part of text. It is 0 only if
// text is empty.
func nextPartLength(text string, limit int, size func(string) int) int {
	end, used, line, space := 0, 0, 0, 0
	for rest, state := text, -1; rest != ""; {
		var char string
		char, rest, _, state = uniseg.FirstGraphemeClusterInString(rest, state)
		n := size(char)
		if used+n > limit {
			switch {
			case line > 0:
				return line
			case space > 0:
				return space
			case end > 0:
				return end
			}
			return cutCharacter(char, limit, size)
		}
		end, used = end+len(char), used+n
		if used > limit/2 && char == "\n" {
			line = end
		} else if used > limit/2 && char == " " {
			space = end
		}
	}
	return end
}

// cutCharacter returns how many bytes of one grapheme cluster fit in limit. A cluster can
// have any number of combining marks.
func cutCharacter(char string, limit int, size func(string) int) int {
	for i, r := range char {
		if limit -= size(string(r)); limit < 0 && i > 0 {
			return i
		}
	}
	return len(char)
}

// sanitiseText replaces invalid UTF-8 and control characters other than newlines and tabs.
func sanitiseText(text string) string {
	text = strings.ReplaceAll(strings.ToValidUTF8(text, "\uFFFD"), "\r\n", "\n")
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\n' && r != '\t' {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}

// partHeading returns the line above a part, with the relay, kind, subject and part number.
// Its size is at most headingReserve.
func partHeading(m Message, part int, size func(string) int) string {
	who := cmp.Or(m.Relay, "agentmbx")
	if _, host, ok := strings.Cut(who, "://"); ok {
		who = host
	}
	line := strings.TrimSpace(oneLine(who + ": " + m.Kind + " " + m.Subject))
	line = line[:nextPartLength(line, headingReserve-len(" (20/20)"), size)]
	if m.Parts > 1 {
		line += fmt.Sprintf(" (%d/%d)", part+1, m.Parts)
	}
	return line
}

// maxLineLength limits the result of oneLine, in UTF-16 code units.
const maxLineLength = 200

// oneLine makes s one short, printable line.
func oneLine(s string) string {
	return display.Label(strings.ToValidUTF8(s, "\uFFFD"), maxLineLength, ' ')
}
