package tui

import (
	"slices"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// link is a line of a detailScreen that the operator can select and open.
type link struct {
	id   string
	open tea.Cmd
}

// selectedLink returns the screen's links and the index of the selected one, by default the first.
func (m detailScreen[T]) selectedLink() (links []link, at int) {
	if m.spec.links != nil {
		links = m.spec.links(m)
	}
	return links, max(0, slices.IndexFunc(links, func(l link) bool { return l.id == m.linkID }))
}

// handleLinkKey selects or opens a link. Beyond the first and last link, the keys scroll.
func (m detailScreen[T]) handleLinkKey(msg tea.KeyMsg) (_ detailScreen[T], cmd tea.Cmd, handled bool) {
	links, at := m.selectedLink()
	switch {
	case key.Matches(msg, keys.Open) && len(links) > 0:
		return m, links[at].open, true
	case key.Matches(msg, widget.KeyDown) && at < len(links)-1:
		at++
	case key.Matches(msg, widget.KeyUp) && at > 0:
		at--
	case key.Matches(msg, widget.KeyBottom) && at < len(links)-1:
		at = len(links) - 1
	case key.Matches(msg, widget.KeyTop):
		m.linkID = ""
		return m, nil, false
	default:
		return m, nil, false
	}
	m.linkID = links[at].id
	lines := m.textLines(m.w, m.h)
	cursor := slices.IndexFunc(lines, func(l string) bool { return strings.Contains(l, "▸") })
	m.top = widget.KeepVisible(m.top, cursor, len(lines), m.h-1)
	return m, nil, true
}

// openMsg asks the app to open a screen over the current one, with a hint in the status line.
type openMsg struct {
	open      func(p pane, arg string) screen
	arg, hint string
}
