package widget

import (
	"fmt"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	"github.com/charmbracelet/bubbles/viewport"
	tea "github.com/charmbracelet/bubbletea"
)

// NewViewport returns a viewport over lines in a window of w×h cells, scrolled to top.
// If the lines do not fit, the window's last line is left for the position. Screens keep
// only the offset, because their text changes with every refresh and resize.
func NewViewport(lines []string, top, w, h int) viewport.Model {
	if len(lines) > h {
		h = max(1, h-1)
	}
	v := viewport.New(w, h)
	v.KeyMap = viewport.KeyMap{Up: KeyUp, Down: KeyDown, PageUp: KeyPageUp, PageDown: KeyPageDown}
	v.SetContent(strings.Join(lines, "\n"))
	v.SetYOffset(top)
	return v
}

// Scroll applies a movement key to the offset of n lines in a window of h lines.
func Scroll(top int, msg tea.KeyMsg, n, h int) (moved int, handled bool) {
	v := NewViewport(make([]string, n), top, 0, h)
	switch {
	case key.Matches(msg, KeyTop):
		v.GotoTop()
	case key.Matches(msg, KeyBottom):
		v.GotoBottom()
	case key.Matches(msg, MovementKeys()...):
		v, _ = v.Update(msg)
	default:
		return top, false
	}
	return v.YOffset, true
}

// ScrolledView draws sanitised lines from the offset top, with the position if some are hidden.
func ScrolledView(t *Theme, lines []string, top, w, h int) string {
	if len(lines) <= h || h < 2 {
		return Block(lines, w, h)
	}
	v := NewViewport(lines, top, 0, h) // width 0 leaves truncation to Block, which measures more safely
	visible := strings.Split(v.View(), "\n")
	for i := range visible {
		visible[i] = strings.TrimRight(visible[i], " ")
	}
	position := fmt.Sprintf("lines %d-%d of %d (j/k to scroll)", v.YOffset+1, v.YOffset+v.Height, len(lines))
	return Block(append(visible, t.Faint(Truncate(position, w))), w, h)
}

// MaxWrapped limits the rows of one wrapped line: enough for 100,000 wide characters in
// the narrowest window.
const MaxWrapped = 3400

// WrapLines sanitises lines and wraps them at w cells. Empty lines are kept.
func WrapLines(text []string, w int) (lines []string) {
	for _, l := range text {
		if rows := Wrap(l, w, MaxWrapped); len(rows) > 0 {
			lines = append(lines, rows...)
		} else {
			lines = append(lines, "")
		}
	}
	return lines
}
