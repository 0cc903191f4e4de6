package tui

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/screens"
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
	name, end := widget.Sanitise(m.options.relayName()), strings.Join(m.statusBadges(), " · ")
	if at := m.tabs[m.current].loadedAt; !at.IsZero() {
		if longer := end + " · updated " + m.env().Ago(at); min(widget.Width(name), m.w/2)+2+widget.Width(longer) <= m.w {
			end = longer
		}
	}
	free := m.w - widget.Width(end) - 2
	left := m.theme.Strong(widget.Shorten(name, nil, free))
	if where := " · " + widget.Sanitise(m.options.Where); m.options.relayName() != m.options.Where && widget.Width(left+where) <= free {
		left += where
	}
	if product := kit.Join(" ", "agentmbx relay", widget.Sanitise(m.status.Version)) + " · "; widget.Width(product+left) <= free {
		left = product + left
	}
	return widget.TruncateStyled(left+strings.Repeat(" ", max(0, free-widget.Width(left))+2)+end, m.w)
}

// shortTabTitles replace the titles of the tabs in a line that is too narrow for them.
var shortTabTitles = []string{"Over", "Queues", "Hosts", "Quar", "Backups", "Jobs", "Log"}

// tabLine lists the tabs with the current one in brackets. A screen that has no tab follows them,
// in the space that they leave.
func (m app) tabLine() string {
	head := m.trail()[0]
	line := m.drawTabs(kit.Map(m.tabs[:len(tabNames)], tab.Title), !head.named)
	if widget.Width(line)+minTabName > m.w {
		line = m.drawTabs(shortTabTitles, !head.named)
	}
	if head.named {
		name, _, _ := strings.Cut(head.Title(), " › ")
		line += "[" + m.theme.Selected(widget.Truncate(name, m.w-widget.Width(line)-2)) + "]"
	}
	return widget.TruncateStyled(line, m.w)
}

// minTabName is the least space that the full titles leave for a screen without a tab.
const minTabName = 6

// drawTabs draws the numbered tabs, each between two cells for the brackets, which it shares
// with its neighbours.
func (m app) drawTabs(titles []string, markBase bool) (line string) {
	for i, title := range titles {
		name := fmt.Sprintf("%d %s", i+1, title)
		if markBase && i == m.baseTab {
			line = strings.TrimSuffix(line, " ") + "[" + m.theme.Selected(name) + "]"
		} else {
			line = cmp.Or(line, " ") + name + " "
		}
	}
	return line
}

// drawBody draws the current screen, or the result, help or error that replaces it.
func (m app) drawBody(w, h int) string {
	t := m.tabs[m.current]
	switch {
	case len(m.results) > 0:
		return widget.ScrolledView(m.theme, m.resultLines(w), m.top, w, h)
	case m.showingHelp:
		return widget.ScrolledView(m.theme, m.helpLines(w), m.top, w, h)
	case t.loadedAt.IsZero() && m.disconnected:
		lines := []string{"", "  Waiting for a relay to respond at", "  " + m.options.Where}
		if m.options.StoreDir != "" {
			lines = append(lines, "", "  To start one, run:", "  "+m.options.StartCommand(m.options.StoreDir))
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
	e := m.env()
	e.Height = h
	view := clipView(t.View(e), w, h)
	if _, allRelays := t.Screen.(contextsScreen); m.disconnected && !allRelays {
		view = m.theme.GreyOut(view)
	}
	if m.dialog != nil {
		return widget.Overlay(view, m.dialog.View(e), w, h)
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
	case m.disconnected:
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
		text, paint = fmt.Sprintf("✗ cannot refresh (last updated %s): %v", m.env().Ago(t.loadedAt), t.err), m.theme.Alarm
	case t.err == nil && m.statusRequestErr != nil:
		text, paint = "✗ cannot refresh the status: "+m.statusRequestErr.Error(), m.theme.Alarm
	case len(m.runs) > 0:
		text = screens.RunProgress(m.env(), m.runs[len(m.runs)-1].Run)
	case strings.Contains(m.breadcrumbs(), " › "):
		text = m.breadcrumbs()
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

// resultLines draws the first result. It has no border, so that the value can be selected.
func (m app) resultLines(w int) []string {
	r := m.results[0]
	lines := []string{m.theme.Strong(widget.Truncate(r.Text, w)), ""}
	if r.Value != "" {
		lines = append(append(lines, widget.Wrap(r.Value, w, widget.MaxWrapped)...), "")
	}
	return append(lines, widget.WrapLines(r.Lines, w)...)
}
