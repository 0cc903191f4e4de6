package tui

import (
	"fmt"
	"slices"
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

// drawBody draws the current screen, or the result, help or error that replaces it.
func (m app) drawBody(w, h int) string {
	t := m.tabs[m.current]
	switch {
	case len(m.results) > 0:
		return widget.ScrolledView(m.theme, m.resultLines(w), m.top, w, h)
	case m.showingHelp:
		return strings.Join(m.env().Panel("Help").Scrolled(m.helpLines(), m.top, w, h), "\n")
	case t.loadedAt.IsZero() && m.disconnected:
		lines := []string{"", "  Waiting for a relay to respond at", "  " + m.options.Where}
		if m.options.StoreDir != "" {
			lines = append(lines, "", "  To start one, run:", "  "+m.env().Suggest(m.options.StartCommand(m.options.StoreDir)))
		} else if t.err != nil { // only the error says whether the network, a login or the relay has failed
			lines = append(lines, "")
			for _, l := range widget.Wrap(m.env().Suggest(t.err.Error()), w-4, h-4) {
				lines = append(lines, "  "+l)
			}
		}
		if len(m.contexts) > 1 {
			lines = append(lines, "", "  :ctx lists the other relays.")
		}
		return widget.Block(widget.WrapLines(lines, w), w, h)
	case t.loadedAt.IsZero() && t.err != nil:
		lines := []string{"", m.theme.Alarm("  Cannot load this screen:")}
		for _, l := range widget.Wrap(m.env().Suggest(t.err.Error()), w-4, h-4) {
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
		return widget.Overlay(m.theme, view, m.dialog.View(e), w, h)
	}
	return view
}

// clipView forces a view to w columns and h lines, in case a screen draws outside them.
func clipView(view string, w, h int) string { return widget.Block(strings.Split(view, "\n"), w, h) }

const maxStatusLines = 3

// statusLines draws the latest message or error.
func (m app) statusLines() []string {
	t, text, paint := m.tabs[m.current], "", m.theme.Strong
	switch {
	case m.switchingTo != "":
		text = "switching to " + m.switchingTo + " (esc cancels)"
	case m.command.open:
		text = m.commandHint()
	case len(m.results) > 0 && m.statusIsOutcome && !m.disconnected: // the result has the same text
	case m.task != nil && m.statusText == "":
		text = m.task.Name + ": " + m.task.Progress()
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
	if text != "" {
		return kit.Map(widget.Wrap(text, m.w-2, maxStatusLines), func(line string) string { return " " + paint(line) })
	}
	if m.isTyping() || len(m.results) > 0 {
		return []string{""}
	}
	hint := "press : for more screens and search"
	if m.isSlowed() && !m.paused {
		hint = "refreshed less often to save traffic; r refreshes now"
	}
	return []string{m.theme.Faint(widget.FitRight(hint, m.w-1))}
}

// resultLines draws the first result. It has no border, so that the value can be selected.
func (m app) resultLines(w int) []string {
	r := m.results[0]
	lines := []string{m.theme.Strong(widget.Truncate(r.Text, w)), ""}
	switch {
	case r.Summary != nil && m.showingDetails:
		return slices.Concat(lines, m.env().DrawDetails(*r.Summary))
	case r.Summary != nil: // Lines introduce the value
		end := slices.Concat(widget.WrapLines(r.Lines, w), widget.Wrap(r.Value, w, widget.MaxWrapped))
		return slices.Concat(lines, m.env().DrawSummary(*r.Summary, max(1, m.h-frameLines-len(lines)-len(end))), end)
	case r.Value != "":
		lines = append(append(lines, widget.Wrap(r.Value, w, widget.MaxWrapped)...), "")
	}
	return slices.Concat(lines, m.env().DrawFacts(r.Facts), widget.WrapLines(kit.Map(r.Lines, m.env().Suggest), w))
}
