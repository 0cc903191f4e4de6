package tui

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/screens"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// app is the root model. It owns the navigation, the dialog and the status line, routes messages
// to the screens, schedules their loads and draws the frame around the current one.
type app struct {
	options  Options
	service  admin.API
	contexts []Context
	theme    *widget.Theme // nil draws without colour
	w, h     int
	now      time.Time

	tabs    []tab // the numbered tabs, then the stack of screens opened over them
	current int   // index in tabs
	baseTab int   // the numbered tab below the stack
	lastID  int   // of a tab or a dialog

	dialog         *openDialog
	pendingWrites  int          // confirmed dialogs whose request has not returned
	task           *kit.Task    // of such a dialog, or nil
	runs           []trackedRun // started here, and not finished
	results        []kit.Result // outcomes that fill the window, until each is closed
	command        commandLine
	pendingSearch  string // the command line's search that is in flight
	switchingTo    string // the context that is being connected
	showingHelp    bool
	showingDetails bool // of the first result
	top            int  // first visible line of the help or the result
	paused         bool
	pace           pace

	disconnected      bool
	disconnectedAt    time.Time
	status            admin.Status
	hasStatus         bool // a status has been received
	statusInFlight    bool
	overviewHasStatus bool // the load of the overview replaces the latest status request
	statusRequestedAt time.Time
	statusRequestErr  error // error from the last status request

	statusText      string
	statusIsError   bool // errors stay until esc, a change of screen, a dialog or a new message
	statusIsOutcome bool // the text reports a write, so a failed refresh does not replace it
	statusIsOffline bool // the text is a connection error, which is cleared on reconnection
}

// tab is a screen and its loading state.
type tab struct {
	kit.Screen
	id           int  // unique, so that responses for a closed screen are dropped
	named        bool // as in kit.Effect
	loading      bool
	reloadQueued bool // load again when the current load finishes
	requestedAt  time.Time
	loadedAt     time.Time // time of the last successful load
	err          error     // error from the last load
}

// tabMsg wraps the result of a command, so that it can be routed to the screen that it is for.
type tabMsg struct {
	tab int // the tab's id, not its index
	at  time.Time
	msg tea.Msg
}

// loadMsg is a tabMsg that carries the response to the screen's load.
type loadMsg tabMsg

// tickMsg holds the current time. The app receives one at least once a second.
type tickMsg time.Time

// reloadMsg loads the current screen.
type reloadMsg struct{}

// The minimum window size.
const (
	minWidth  = 60
	minHeight = 16
)

// frameLines is the height of the header, tab bar, status line and footer together.
const frameLines = 4

func newApp(o Options) app {
	o = o.withDefaults()
	return newSession(o, newContextList(o), 0)
}

// newSession returns an app that knows nothing about its relay yet. Its tabs' IDs start at firstID.
func newSession(o Options, contexts []Context, firstID int) app {
	m := app{options: o, service: o.Service, contexts: contexts, now: o.Now()}
	if o.Colour {
		m.theme = widget.NewTheme()
	}
	for i, s := range screens.Tabs() {
		m.tabs = append(m.tabs, tab{Screen: s, id: firstID + i})
	}
	m.lastID = firstID + len(m.tabs)
	return m
}

// env returns what the screens know now.
func (m app) env() kit.Env {
	o := m.options
	e := kit.Env{
		Service: m.service, Actor: o.Actor, StoreDir: o.StoreDir, RelayName: o.relayName(), RelayLabel: m.relayLabel(), Theme: m.theme,
		Now: m.now, Width: m.w, Height: max(0, m.h-frameLines),
		Status: m.status, StaleReason: m.staleReason(), Disconnected: m.disconnected, ReadOnly: m.isReadOnly(),
		Paused: m.paused, Slowed: m.isSlowed(),
	}
	savedContext := ""
	if _, saved := kit.FindByID(o.Contexts, o.Context, contextName); saved {
		savedContext, e.ContextFlag = o.Context, "--context "+input.ShellQuote(o.Context)
	}
	if o.Suggest != nil {
		e.AddTarget = func(text string) string { return o.Suggest(text, savedContext) }
	}
	return e
}

// relayLabel returns the name by which the operator knows the relay. Two relays often have the
// same folder, such as /data, so that comes last.
func (m app) relayLabel() string {
	return cmp.Or(m.options.Context, m.publicName(), m.options.relayName())
}

// publicName returns the relay's public URL in short, or "" if it is unknown.
func (m app) publicName() string {
	if m.status.Setup == nil {
		return ""
	}
	return strings.TrimSuffix(strings.TrimPrefix(m.status.Setup.PublicURL, "https://"), "/")
}

func (m app) isReadOnly() bool { return m.options.ReadOnly || m.status.ReadOnly }
func (m app) isTooSmall() bool { return m.w < minWidth || m.h < minHeight }

func (m app) tickInterval() time.Duration { return min(time.Second, m.options.Refresh) }

func (m app) scheduleTick() tea.Cmd {
	return tea.Tick(m.tickInterval(), func(time.Time) tea.Msg { return tickMsg(m.options.Now()) })
}

// Init starts the clock ticks and the first load.
func (m app) Init() tea.Cmd {
	return tea.Batch(m.scheduleTick(), func() tea.Msg { return reloadMsg{} })
}

// Update implements tea.Model.
func (m app) Update(msg tea.Msg) (tea.Model, tea.Cmd) {
	return m.handleMsg(msg)
}

func (m app) handleMsg(msg tea.Msg) (app, tea.Cmd) {
	switch msg := msg.(type) {
	case switchMsg:
		return m.finishSwitch(msg)
	case tea.WindowSizeMsg:
		m.w, m.h = msg.Width, msg.Height
		return m.sendToTab(m.current, msg)
	case tickMsg:
		return m.handleTick(msg)
	case tea.KeyMsg:
		return m.finishMeasuring().handleKeyBurst(msg) // a key's requests do not count towards a refresh
	case reloadMsg:
		return m.loadTab(m.current)
	case loadMsg:
		if msg.tab >= m.sessionID() {
			return m.trackConnection(msg.msg, msg.at).handleLoad(msg)
		}
	case tabMsg:
		if msg.tab >= m.sessionID() {
			return m.trackConnection(msg.msg, msg.at).handleTabMsg(msg)
		}
	}
	return m, nil
}

// handleTabMsg handles the result of a command. The outcome of a write is reported even if its
// screen has been closed.
func (m app) handleTabMsg(msg tabMsg) (app, tea.Cmd) {
	switch v := msg.msg.(type) {
	case statusMsg:
		return m.recordStatus(v)
	case searchMsg:
		return m.handleSearchResult(v)
	case dialogLinesMsg:
		return m.addDialogLines(v), nil
	case writeMsg:
		return m.finishWrite(msg.tab, v)
	case runMsg:
		return m.updateRun(msg.tab, v)
	}
	i := m.tabIndex(msg.tab)
	effect, isEffect := msg.msg.(kit.Effect)
	switch {
	case i < 0:
		return m, nil
	case !isEffect:
		return m.sendToTab(i, msg.msg)
	case i != m.current || m.isTyping(): // the operator has moved on
		return m, nil
	}
	return m.apply(i, effect)
}

// sendToTab sends msg to one screen, and carries out the effect.
func (m app) sendToTab(i int, msg tea.Msg) (app, tea.Cmd) {
	next, effect := m.tabs[i].Update(m.env(), msg)
	return m.withTab(i, func(t *tab) { t.Screen = next }).apply(i, effect)
}

// apply carries out what the screen in tab i has asked for.
func (m app) apply(i int, effect kit.Effect) (app, tea.Cmd) {
	own := m.routeToTab(m.tabs[i].id, effect.Cmd)
	if effect.Hint != "" || effect.Err != nil {
		m = m.setStatus(m.env().Suggest(effect.Hint), effect.Err)
	}
	if effect.Close {
		m = m.popScreen()
	}
	var cmd tea.Cmd
	switch {
	case effect.Open != nil:
		m, cmd = m.pushScreen(effect.Open, effect.Named)
	case effect.Close:
		m, cmd = m.loadTab(m.current)
	case effect.Reload:
		m, cmd = m.loadTab(i)
	case effect.Jump != "":
		m, cmd = m.runCommandLine(effect.Jump)
	case effect.Dialog != nil:
		m, cmd = m.showDialog(*effect.Dialog)
	case effect.Copy != "":
		m, cmd = m.copyToClipboard(effect.Copy)
	}
	return m, tea.Batch(own, cmd)
}

// withTab changes tab i. It copies m.tabs, so earlier values of m are unchanged.
func (m app) withTab(i int, change func(t *tab)) app {
	m.tabs = slices.Clone(m.tabs)
	change(&m.tabs[i])
	return m
}

// routeToTab wraps cmd so that its result is a tabMsg for the tab with this id.
func (m app) routeToTab(id int, cmd tea.Cmd) tea.Cmd {
	if cmd == nil {
		return nil
	}
	return func() tea.Msg {
		switch msg := cmd().(type) {
		case nil:
			return nil
		case tea.BatchMsg:
			return tea.BatchMsg(kit.Map(msg, func(c tea.Cmd) tea.Cmd { return m.routeToTab(id, c) }))
		default:
			return tabMsg{id, m.options.Now(), msg}
		}
	}
}

// tabIndex returns the position in tabs of the screen with this id, or -1 if it was closed.
func (m app) tabIndex(id int) int {
	return slices.IndexFunc(m.tabs, func(t tab) bool { return t.id == id })
}

// setStatus displays text in the status line, or err if it is not nil.
func (m app) setStatus(text string, err error) app {
	m.statusText, m.statusIsError, m.statusIsOffline = widget.Sanitise(text), err != nil, m.isDisconnected(err)
	m.statusIsOutcome = false
	if err == nil {
		return m
	}
	m.statusText = widget.Sanitise(m.env().Suggest(err.Error()))
	if m.options.Unsent(err) {
		m.statusText = "nothing was changed" // the status line already says that the relay is unreachable
	}
	return m
}

func (m app) copyToClipboard(s string) (app, tea.Cmd) {
	put := m.options.copyToClipboard
	switch {
	case put == nil:
		return m.setStatus("", errors.New("this terminal has no clipboard")), nil
	case len(s) > maxClipboardBytes:
		return m.setStatus("", fmt.Errorf("too much to copy: %s; the limit is %s", display.Size(int64(len(s))), display.Size(maxClipboardBytes))), nil
	}
	m = m.setStatus("copied "+display.Plural(len(s), "byte")+", if the terminal allows it", nil)
	return m, func() tea.Msg { put(s); return nil }
}

// maxClipboardBytes limits copied text to a size that terminals accept.
const maxClipboardBytes = 64 << 10
