package tui

import (
	"github.com/charmbracelet/bubbles/key"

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
