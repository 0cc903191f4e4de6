package tui

import (
	"fmt"
	"slices"
	"strings"

	"github.com/charmbracelet/bubbles/key"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// View draws the frame and the screen in it.
func (m app) View() string {
	if m.w <= 0 || m.h <= 0 {
		return ""
	}
	if m.isTooSmall() {
		return m.encodeForTerminal(widget.Block([]string{m.tooSmallText()}, m.w, m.h))
	}
	status := m.statusLines()
	body := m.drawBody(m.w, m.h-frameLines+1-len(status))
	return m.encodeForTerminal(strings.Join([]string{m.headerLine(), m.tabLine(), body, strings.Join(status, "\n"), m.footerLine()}, "\n"))
}

// tooSmallText returns the longest message about the minimum size that fits the window.
func (m app) tooSmallText() string {
	need := fmt.Sprintf("%d×%d", minWidth, minHeight)
	for _, s := range []string{
		fmt.Sprintf("agentmbx needs %s; this window is %d×%d (q quits)", need, m.w, m.h),
		fmt.Sprintf("needs %s; this is %d×%d", need, m.w, m.h),
		"needs " + need,
	} {
		if widget.Width(s) <= m.w {
			return s
		}
	}
	return widget.Truncate(need, m.w)
}

// encodeForTerminal converts view to ASCII if the terminal does not support UTF-8.
func (m app) encodeForTerminal(view string) string {
	if m.options.ASCII {
		return widget.ToASCII(view)
	}
	return view
}

// headerLine shows the relay's name and health, and as much of its address, its version and
// the age of the displayed data as fits.
func (m app) headerLine() string {
	name, end := widget.Sanitise(m.relayName), strings.Join(m.statusBadges(), " · ")
	if at := m.tabs[m.current].loadedAt; !at.IsZero() {
		if longer := end + " · updated " + formatAgo(m.now, at); min(widget.Width(name), m.w/2)+2+widget.Width(longer) <= m.w {
			end = longer
		}
	}
	free := m.w - widget.Width(end) - 2
	left := m.theme.Strong(widget.Shorten(name, nil, free))
	if where := " · " + widget.Sanitise(m.options.Where); m.relayName != m.options.Where && widget.Width(left+where) <= free {
		left += where
	}
	if product := joinNonEmpty(" ", "agentmbx relay", widget.Sanitise(m.status.Version)) + " · "; widget.Width(product+left) <= free {
		left = product + left
	}
	return widget.TruncateStyled(left+strings.Repeat(" ", max(0, free-widget.Width(left))+2)+end, m.w)
}

// shortTabTitles replace the titles of the tabs in a line that is too narrow for them.
var shortTabTitles = []string{"Over", "Queues", "Hosts", "Quar", "Backups", "Jobs", "Log"}

// tabLine lists the tabs with the current screen in brackets. If the titles do not fit,
// the other tabs are abbreviated, and then reduced to their numbers.
func (m app) tabLine() (line string) {
	full := make([]string, len(tabNames))
	for i := range full {
		full[i] = tabName(m.tabs[i].title())
	}
	for _, titles := range [][]string{full, shortTabTitles, make([]string, len(full))} {
		if line = m.drawTabs(titles); widget.Width(line) <= m.w {
			break
		}
	}
	return widget.TruncateStyled(line, m.w)
}

const maxTabName = 24

func (m app) drawTabs(titles []string) string {
	var b strings.Builder
	before := " "
	for i, t := range m.tabs {
		name := widget.Truncate(tabName(t.title()), maxTabName)
		if i < len(tabNames) {
			if i != m.current {
				name = titles[i]
			}
			name = strings.TrimSpace(fmt.Sprintf("%d %s", i+1, name))
		}
		switch {
		case i == m.current:
			b.WriteString("[" + m.theme.Selected(name) + "]")
			before = ""
		case i < len(tabNames):
			b.WriteString(before + name)
			before = " "
		}
	}
	return b.String()
}

// tabName removes the names of child screens from a title.
func tabName(title string) string {
	name, _, _ := strings.Cut(title, " › ")
	return name
}

// drawBody draws the current screen, or the result, help or error that replaces it.
func (m app) drawBody(w, h int) string {
	t := m.tabs[m.current]
	switch {
	case len(m.results) > 0:
		return widget.ScrolledView(m.theme, m.resultLines(w), m.top, w, h)
	case m.showingHelp:
		return widget.ScrolledView(m.theme, m.helpLines(w), m.top, w, h)
	case t.loadedAt.IsZero() && m.relay.disconnected:
		lines := []string{"", "  Waiting for a relay to respond at", "  " + m.options.Where}
		if m.storeDir != "" {
			lines = append(lines, "", "  Start one with:", "  "+m.options.StartCommand(m.storeDir))
		}
		if len(m.contexts) > 1 {
			lines = append(lines, "", "  :ctx lists the other relays.")
		}
		return widget.Block(widget.WrapLines(lines, w), w, h)
	case t.loadedAt.IsZero() && t.err != nil:
		lines := []string{"", m.theme.Alarm("  Cannot load this screen:")}
		for _, l := range widget.Wrap(t.err.Error(), w-4, h-4) {
			lines = append(lines, "  "+l)
		}
		return widget.Block(append(lines, "", "  Retrying automatically. Press r to retry now."), w, h)
	}
	if o, ok := t.screen.(detailScreen[admin.Overview]); ok {
		o.staleReason = m.staleReason()
		t.screen = o
	}
	view := clipView(t.view(w, h), w, h)
	if _, allRelays := t.screen.(contextsScreen); m.relay.disconnected && !allRelays {
		return m.theme.GreyOut(view)
	}
	return view
}

// clipView forces a view to w columns and h lines, in case a screen draws outside them.
func clipView(view string, w, h int) string { return widget.Block(strings.Split(view, "\n"), w, h) }

const maxStatusLines = 2

// statusLines draws the latest message or error on a horizontal rule.
func (m app) statusLines() []string {
	t, text, paint := m.tabs[m.current], "", m.theme.Strong
	switch {
	case m.switchingTo != "":
		text = "switching to " + m.switchingTo + " (esc cancels)"
	case m.command.open:
		text = m.commandHint()
	case m.relay.disconnected:
		text, paint = fmt.Sprintf("disconnected since %s, retrying", m.disconnectedAt.UTC().Format("15:04:05Z")), m.theme.Alarm
		if m.statusText != "" {
			text += " · " + m.statusText
		}
	case m.statusText != "":
		text = m.statusText
		if m.statusIsError {
			text, paint = "✗ "+text, m.theme.Alarm
		}
	case m.pendingWrites > 0:
		text = "applying the change …"
	case t.err != nil && !t.loadedAt.IsZero():
		text, paint = fmt.Sprintf("✗ cannot refresh (last updated %s): %v", formatAgo(m.now, t.loadedAt), t.err), m.theme.Alarm
	case t.err == nil && m.statusRequestErr != nil:
		text, paint = "✗ cannot refresh the status: "+m.statusRequestErr.Error(), m.theme.Alarm
	case strings.Contains(t.title(), " › "):
		text = t.title()
	}
	if text == "" {
		hint := " press : for more screens and search ──"
		if m.isTyping() || len(m.results) > 0 {
			hint = ""
		}
		return []string{m.theme.Faint(strings.Repeat("─", m.w-widget.Width(hint)) + hint)}
	}
	lines := widget.Wrap(text, m.w-6, maxStatusLines)
	for i, l := range lines {
		lines[i] = m.theme.Faint("── ") + paint(l) + m.theme.Faint(" "+strings.Repeat("─", max(0, m.w-4-widget.Width(l))))
	}
	return lines
}

// footerLine shows as many of the available keys as fit. The help and quit keys take priority.
func (m app) footerLine() string {
	switch {
	case len(m.results) > 0:
		copies := keys.Copy
		copies.SetEnabled(m.results[0].value != "")
		return m.keyLine([]key.Binding{copies, widget.Bind("close", "esc")}, nil)
	case m.command.open:
		return m.theme.Key(m.command.View(":", m.w, true))
	case m.showingHelp:
		return m.keyLine([]key.Binding{keys.Back, widget.KeyUp, widget.KeyDown, keys.Command}, nil)
	}
	s := m.tabs[m.current]
	if s.isTyping() {
		return m.keyLine(s.keyBindings(), []key.Binding{keys.ForceQuit})
	}
	leave := widget.Bind("quit", "q")
	if _, closes := s.goBack(); closes || m.isStacked() {
		leave = widget.Bind("back", "q")
	}
	own := slices.DeleteFunc(s.keyBindings(), func(b key.Binding) bool { return b.Help() == keys.Back.Help() })
	return m.keyLine(own, []key.Binding{keys.Help, leave})
}

func (m app) keyLine(list, end []key.Binding) string {
	tail, used := "", 0
	for _, b := range end {
		tail += "  " + m.keyHint(b)
	}
	free := m.w - widget.Width(tail)
	var b strings.Builder
	for _, k := range list {
		if !k.Enabled() {
			continue
		}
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
func (m app) helpLines(w int) []string {
	screen := m.tabs[m.current]
	lines := []string{m.theme.Strong("Keys for " + widget.Sanitise(screen.title()))}
	lines = append(lines, m.keyTable(screen.keyBindings(), w)...)
	lines = append(lines, m.theme.Strong("Everywhere"))
	lines = append(lines, m.keyTable(globalKeys(), w)...)
	lines = append(lines, m.theme.Strong("Commands (tab completes a name)"))
	for _, s := range slices.Concat(m.options.screens, []screenSpec{
		{name: "HOST", about: "find by name, key or fingerprint"},
		{name: "MESSAGE-ID", about: "trace a message"},
		{name: "queues", arg: "TEXT", about: "open any tab, with a filter"},
		{name: "q", about: "quit"},
	}) {
		lines = append(lines, " "+m.theme.Key(widget.Fit(s.usage(), 21))+" "+widget.Truncate(s.about, w-23))
	}
	return lines
}

// resultLines draws the first result. It has no border, so that the value can be selected.
func (m app) resultLines(w int) []string {
	r := m.results[0]
	lines := []string{m.theme.Strong(widget.Truncate(r.text, w)), ""}
	if r.value != "" {
		lines = append(append(lines, widget.Wrap(r.value, w, widget.MaxWrapped)...), "")
	}
	return append(lines, widget.WrapLines(r.lines, w)...)
}

// keyTable lays out key bindings in columns.
func (m app) keyTable(list []key.Binding, w int) (lines []string) {
	const cell = 38
	per := max(1, w/cell)
	seen := map[string]bool{}
	n := 0
	for _, b := range list {
		h := b.Help()
		if !b.Enabled() || seen[h.Key] {
			continue
		}
		seen[h.Key] = true
		if n%per == 0 {
			lines = append(lines, " ")
		}
		n++
		lines[len(lines)-1] += m.theme.Key(widget.Fit(h.Key, 13)) + " " + widget.Fit(h.Desc, cell-15) + " "
	}
	return lines
}
