package tui

import (
	"slices"
	"strings"

	"github.com/charmbracelet/bubbles/key"

	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/screens"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// footerLine shows as many of the available keys as fit. The help and quit keys take priority.
func (m app) footerLine() string {
	switch {
	case len(m.results) > 0:
		copies := kit.KeyCopy
		copies.SetEnabled(m.results[0].Value != "")
		details := kit.KeyDetails
		details.SetEnabled(m.results[0].Summary != nil)
		return m.keyLine([]key.Binding{copies, details, widget.Bind("close", "esc")}, nil)
	case m.command.open:
		return m.theme.Key(m.command.View(":", m.w, true))
	case m.showingHelp:
		return m.keyLine([]key.Binding{keyBack, widget.KeyUp, widget.KeyDown, keyCommand}, nil)
	}
	s := m.tabs[m.current]
	if m.isTyping() {
		return m.keyLine(m.currentKeys(), []key.Binding{keyForceQuit})
	}
	leave := widget.Bind("quit", "q")
	if _, clears := s.Back(); clears || m.isStacked() {
		leave = widget.Bind("back", "q")
	}
	return m.keyLine(withoutMovement(m.currentKeys()), []key.Binding{keyHelp, leave})
}

// currentKeys returns the keys of the dialog, or else of the current screen.
func (m app) currentKeys() []key.Binding {
	if m.dialog != nil {
		return m.dialog.Keys()
	}
	return m.tabs[m.current].Keys(m.env())
}

func withoutMovement(list []key.Binding) []key.Binding {
	return slices.DeleteFunc(list, func(k key.Binding) bool {
		return slices.ContainsFunc(widget.MovementKeys(), func(move key.Binding) bool { return move.Help() == k.Help() })
	})
}

func (m app) keyLine(list, end []key.Binding) string {
	tail, used := "", 0
	for _, b := range end {
		tail += "  " + m.keyHint(b)
	}
	free := m.w - widget.Width(tail)
	var b strings.Builder
	shown := map[string]bool{} // several actions may share a key
	for _, k := range list {
		if !k.Enabled() || shown[k.Help().Key] {
			continue
		}
		shown[k.Help().Key] = true
		s := m.keyHint(k)
		if used > 0 {
			s = "  " + s
		}
		if used+widget.Width(s) > free {
			break
		}
		used += widget.Width(s)
		b.WriteString(s)
	}
	return widget.TruncateStyled(b.String()+strings.TrimPrefix(tail, strings.Repeat(" ", max(0, 2-2*used))), m.w)
}

func (m app) keyHint(b key.Binding) string {
	return m.theme.Key(b.Help().Key) + " " + b.Help().Desc
}

// helpLines lists the current screen's keys, the global keys, and the screens without a tab.
func (m app) helpLines() []string {
	w := m.env().Inside().Width
	lines := []string{m.theme.Strong(widget.Truncate("Keys for "+m.breadcrumbs(), w))}
	lines = append(lines, m.keyTable(m.currentKeys(), w)...)
	lines = append(lines, m.theme.Strong("Everywhere"))
	lines = append(lines, m.keyTable(globalKeys, w)...)
	lines = append(lines, m.theme.Strong("Commands (tab completes a name)"))
	for _, s := range slices.Concat(m.namedScreens(), []screens.Entry{
		{Name: "HOST", About: "find by name, key or fingerprint"},
		{Name: "MESSAGE-ID", About: "trace a message"},
		{Name: "queues", Arg: "TEXT", About: "open any tab, with a filter"},
		{Name: "q", About: "quit"},
	}) {
		lines = append(lines, " "+m.theme.Key(widget.Fit(s.Usage(), 21))+" "+widget.Truncate(s.About, w-23))
	}
	return lines
}

// keyTable lays out key bindings in columns, including those that do not apply to the selected row.
func (m app) keyTable(list []key.Binding, w int) (lines []string) {
	const cell = 37
	per := max(1, w/cell)
	seen := map[key.Help]bool{}
	n := 0
	for _, b := range list {
		h := b.Help()
		if seen[h] {
			continue
		}
		seen[h] = true
		if n%per == 0 {
			lines = append(lines, " ")
		}
		n++
		lines[len(lines)-1] += m.theme.Key(widget.Fit(h.Key, 13)) + " " + widget.Fit(h.Desc, cell-15) + " "
	}
	return lines
}
