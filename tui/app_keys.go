package tui

import (
	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// The keys that work on every screen.
var (
	keyCommand   = widget.Bind("go to or search", ":")
	keyTab       = widget.Bind("go to a tab", "1", "2", "3", "4", "5", "6", "7")
	keyNext      = widget.Bind("next tab", "tab")
	keyPrev      = widget.Bind("previous tab", "shift+tab")
	keyPending   = widget.Bind("hosts that wait", "w")
	keyAlarms    = widget.Bind("alarms and notices", "!")
	keyRefresh   = widget.Bind("refresh now", "r")
	keyPause     = widget.Bind("pause or resume", "p")
	keyHelp      = widget.Bind("help", "?")
	keyBack      = widget.Bind("back", "esc")
	keyQuit      = widget.Bind("back, or quit", "q")
	keyForceQuit = widget.Bind("quit immediately", "ctrl+c")

	globalKeys = []key.Binding{keyCommand, keyTab, keyNext, keyPrev, keyPending, keyAlarms, keyRefresh, keyPause, keyHelp, keyBack, keyQuit, keyForceQuit}
)

// handleKeyBurst splits keys that arrived in one read and handles them in order. Bubble Tea
// reports esc followed immediately by another key as alt plus that key.
func (m app) handleKeyBurst(msg tea.KeyMsg) (app, tea.Cmd) {
	isOneKey := len(msg.Runes) == 1 && !msg.Alt
	if msg.Type != tea.KeyRunes || msg.Paste || isOneKey {
		return m.handleKey(msg)
	}
	var cmds []tea.Cmd
	take := func(k tea.Key) {
		var cmd tea.Cmd
		m, cmd = m.handleKey(tea.KeyMsg(k))
		cmds = append(cmds, cmd)
	}
	if msg.Alt {
		take(tea.Key{Type: tea.KeyEsc})
	}
	for _, r := range msg.Runes {
		take(tea.Key{Type: tea.KeyRunes, Runes: []rune{r}})
	}
	return m, tea.Batch(cmds...)
}

// handleKey handles one key. An error stays in the status bar until esc, a change of screen
// or the next action.
func (m app) handleKey(msg tea.KeyMsg) (app, tea.Cmd) {
	typing := m.isTyping()
	leavesScreen := !typing && key.Matches(msg, keyNext, keyPrev, keyTab, keyPending, keyAlarms, keyQuit)
	if !m.statusIsError || key.Matches(msg, keyBack) || leavesScreen {
		m = m.setStatus("", nil)
	}
	m.pendingSearch = ""
	next, cmd := m.routeKey(msg)
	if !typing && next.isTyping() {
		next = next.setStatus("", nil)
	}
	return next, cmd
}

// isTyping reports whether keys are text rather than commands.
func (m app) isTyping() bool {
	return m.command.open || m.dialog != nil || m.tabs[m.current].IsTyping()
}

func (m app) routeKey(msg tea.KeyMsg) (app, tea.Cmd) {
	switch {
	case key.Matches(msg, keyForceQuit):
		return m, tea.Quit
	case m.isTooSmall(): // ignore keys whose effect would be invisible
		if key.Matches(msg, keyQuit) {
			return m, tea.Quit
		}
		return m, nil
	case m.switchingTo != "": // keys that are meant for the new relay must not act on this one
		if key.Matches(msg, keyBack, keyQuit) {
			m.switchingTo = ""
		}
		return m, nil
	case len(m.results) > 0:
		return m.handleResultKey(msg)
	case m.dialog != nil:
		return m.handleDialogKey(msg)
	case m.command.open:
		return m.handleCommandKey(msg)
	case m.showingHelp && !key.Matches(msg, keyNext, keyPrev, keyTab, keyPending, keyAlarms, keyCommand):
		m.showingHelp = !key.Matches(msg, keyHelp, keyBack, keyQuit, kit.KeyOpen)
		m.top, _ = widget.Scroll(m.top, msg, len(m.helpLines()), m.env().Inside().Height)
		return m, nil
	case key.Matches(msg, keyBack):
		m, cmd, _ := m.goBack()
		return m, cmd
	case m.isTyping():
		return m.sendToTab(m.current, msg)
	case msg.Paste: // pasted text is never a command
		return m, nil
	}
	return m.handleGlobalKey(msg)
}

// handleGlobalKey handles the keys that work on every screen and passes on the others.
func (m app) handleGlobalKey(msg tea.KeyMsg) (app, tea.Cmd) {
	n := len(tabNames())
	switch {
	case key.Matches(msg, keyQuit):
		m, cmd, closed := m.goBack()
		if !closed {
			return m.quit()
		}
		return m, cmd
	case key.Matches(msg, keyHelp):
		m.showingHelp, m.top = true, 0
	case key.Matches(msg, keyCommand):
		m.command.open = true
	case key.Matches(msg, keyNext):
		return m.showTab((m.baseTab + 1) % n)
	case key.Matches(msg, keyPrev):
		return m.showTab((m.baseTab + n - 1) % n)
	case key.Matches(msg, keyTab):
		return m.showTab(int(msg.Runes[0] - '1'))
	case key.Matches(msg, keyPending):
		return m.runCommandLine("pending")
	case key.Matches(msg, keyAlarms):
		return m.runCommandLine("conditions")
	case key.Matches(msg, keyRefresh):
		m, _ = m.sendToTab(m.current, kit.RefreshMsg{}) // it has no effect
		return m.loadTab(m.current)
	case key.Matches(msg, keyPause):
		m.paused = !m.paused
	default:
		return m.sendToTab(m.current, msg)
	}
	return m, nil
}

// handleResultKey handles a key while a result is displayed. Only esc closes one with a secret
// that is shown only once, so that a repeated key or typed text cannot lose it.
func (m app) handleResultKey(msg tea.KeyMsg) (app, tea.Cmd) {
	switch r := m.results[0]; {
	case key.Matches(msg, keyBack), key.Matches(msg, keyQuit) && r.Value == "":
		m.results, m.top = m.results[1:], 0
		m.showingDetails = false
	case key.Matches(msg, kit.KeyDetails) && r.Summary != nil:
		m.showingDetails, m.top = !m.showingDetails, 0
	case key.Matches(msg, kit.KeyCopy) && r.Value != "":
		return m.copyToClipboard(r.Value)
	default:
		n := len(m.resultLines(m.w))
		m.top, _ = widget.Scroll(m.top, msg, n, widget.ScrolledHeight(n, m.h-frameLines))
	}
	return m, nil
}
