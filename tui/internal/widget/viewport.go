package widget

import (
	"fmt"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	"github.com/charmbracelet/bubbles/viewport"
	tea "github.com/charmbracelet/bubbletea"
)

// newViewport returns a viewport over lines in a window of h lines, scrolled to top. Screens
// keep only the offset, because their text changes with every refresh and resize.
func newViewport(lines []string, top, h int) viewport.Model {
	v := viewport.New(0, max(1, h))
	v.KeyMap = viewport.KeyMap{Up: KeyUp, Down: KeyDown, PageUp: KeyPageUp, PageDown: KeyPageDown}
	v.SetContent(strings.Join(lines, "\n"))
	v.SetYOffset(top)
	return v
}

// Scroll applies a movement key to the offset of n lines in a window of h lines.
func Scroll(top int, msg tea.KeyMsg, n, h int) (moved int, handled bool) {
	v := newViewport(make([]string, n), top, h)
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

// Visible returns the h lines from the offset top, and their position if some are hidden.
func Visible(lines []string, top, h int) (visible []string, position string) {
	if len(lines) <= h {
		return lines, ""
	}
	v := newViewport(lines, top, h)
	return lines[v.YOffset:][:v.Height:v.Height], fmt.Sprintf("lines %d-%d of %d", v.YOffset+1, v.YOffset+v.Height, len(lines))
}

// scrollHint follows a position where j and k scroll.
const scrollHint = " (j/k to scroll)"

// Scrolled draws sanitised lines from the offset top in the panel.
func (p Panel) Scrolled(lines []string, top, w, h int) []string {
	if lines, p.Position = Visible(lines, top, h-PanelLines); p.Position != "" {
		p.Position += scrollHint
	}
	return p.Draw(p.Padded(lines), w, h)
}

// ScrolledView is like Panel.Scrolled without the panel. If some lines are hidden, the last
// line of the window has the position.
func ScrolledView(t *Theme, lines []string, top, w, h int) string {
	if len(lines) <= h || h < 2 {
		return Block(lines, w, h)
	}
	visible, position := Visible(lines, top, h-1)
	return Block(append(visible, t.Faint(Truncate(position+scrollHint, w))), w, h)
}

// ScrolledHeight returns how many of n lines a ScrolledView of h lines shows.
func ScrolledHeight(n, h int) int {
	if n > h {
		return h - 1
	}
	return h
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
