package delivery

import (
	"cmp"
	"fmt"
	"strings"
	"unicode"

	"github.com/rivo/uniseg"

	"github.com/agentmbx/agentmbx/relay/display"
)

// headingReserve is what a platform's bound leaves for the line above a part. It does not
// depend on that line, so that the parts depend on the text alone: a relay that got
// another name between two attempts goes on with the same ones.
const headingReserve = 200

// overflowReserve is what the last part leaves for the count of what did not fit.
const overflowReserve = 60

// splitText cuts a text into at most MaxParts pieces that are of at most room each. size
// measures: that of a text is the sum of its characters'. Put together, the pieces
// are the text, but for a count at the end of the last one when there is more. They
// end at the end of a line where that leaves them half full, else at a space, and
// only a character that is longer than room, all its marks counted, is cut.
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
	more := fmt.Sprintf("\n… %s more characters", display.Count(uniseg.GraphemeClusterCount(text[n:])))
	return append(pieces, text[:n]+more)
}

func byteLen(s string) int { return len(s) }

// nextPartLength is how many bytes of a text make the next piece; 0 only for an empty text.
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

// cutCharacter is how much of one character fits: a letter may carry marks without end.
func cutCharacter(char string, limit int, size func(string) int) int {
	for i, r := range char {
		if limit -= size(string(r)); limit < 0 && i > 0 {
			return i
		}
	}
	return len(char)
}

// sanitiseText is a text without what no platform shows: invalid UTF-8 and control
// characters, but for lines and tabs.
func sanitiseText(text string) string {
	text = strings.ReplaceAll(strings.ToValidUTF8(text, "\uFFFD"), "\r\n", "\n")
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\n' && r != '\t' {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}

// partHeading is the line above a part: whose alert it is, what of, and which part. It is
// of at most headingReserve, as size measures.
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

// maxLineLength is how long a line for people is at most, in UTF-16 units.
const maxLineLength = 200

// oneLine makes s one short, printable line.
func oneLine(s string) string {
	return display.Label(strings.ToValidUTF8(s, "\uFFFD"), maxLineLength, ' ')
}
