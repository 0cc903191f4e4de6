package tui

import (
	"fmt"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"
)

// pager is a text of many lines to scroll through.
type pager struct {
	text []string // cleaned and wrapped when it is drawn
	top  int
}

// wrapped is the text in w columns.
func (p pager) wrapped(w int) (lines []string) {
	for _, l := range p.text {
		if rows := wrap(l, w, maxWrapped); len(rows) > 0 {
			lines = append(lines, rows...)
		} else {
			lines = append(lines, "")
		}
	}
	return lines
}

// maxWrapped is how many rows one line of a text takes at most: as many as 100,000
// wide characters need in the narrowest window.
const maxWrapped = 2600

// move scrolls, in a view of w columns and h lines.
func (p pager) move(msg tea.KeyMsg, w, h int) (moved pager, handled bool) {
	p.top, handled = scroll(p.top, msg, len(p.wrapped(w)), h)
	return p, handled
}

// view draws the part of the text that is in sight.
func (p pager) view(l *look, w, h int) string { return scrolled(l, p.wrapped(w), p.top, w, h) }

// scroll moves the first of n lines that are shown h at a time.
func scroll(top int, msg tea.KeyMsg, n, h int) (moved int, handled bool) {
	page := max(1, h-1)
	return navigate(top, msg, page, max(0, n-page))
}

// navigate applies a movement key to a position from 0 to last.
func navigate(at int, msg tea.KeyMsg, page, last int) (moved int, handled bool) {
	switch {
	case key.Matches(msg, keys.Up):
		at--
	case key.Matches(msg, keys.Down):
		at++
	case key.Matches(msg, keys.PageUp):
		at -= page
	case key.Matches(msg, keys.PageDown):
		at += page
	case key.Matches(msg, keys.Top):
		at = 0
	case key.Matches(msg, keys.Bottom):
		at = last
	default:
		return at, false
	}
	return max(0, min(at, last)), true
}

// scrolled draws drawn lines from one on; the last line says which are seen,
// where it is not all of them.
func scrolled(l *look, lines []string, top, w, h int) string {
	if len(lines) <= h {
		return block(lines, w, h)
	}
	page := max(1, h-1)
	top = max(0, min(top, len(lines)-page))
	shown := append([]string{}, lines[top:top+page]...)
	return block(append(shown, l.faint(cut(fmt.Sprintf("lines %d-%d of %d", top+1, top+page, len(lines)), w))), w, h)
}

// textPane is a pane of lines to scroll through.
type textPane struct {
	pane
	top int // first line shown
}

// press takes the keys of the dialog, and those that scroll through n lines.
func (p textPane) press(msg tea.KeyMsg, n int) (next textPane, cmd tea.Cmd, handled bool) {
	if p.dialog == nil {
		p.top, handled = scroll(p.top, msg, n, p.h)
		return p, nil, handled
	}
	p.pane, cmd, _ = p.answer(msg)
	return p, cmd, true
}

func (p textPane) show(lines []string, w, h int) string {
	return p.draw(scrolled(p.look, lines, p.top, w, h), w, h)
}
