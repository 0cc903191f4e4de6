package tui

import (
	"errors"
	"fmt"
	"slices"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// app is the root model. It routes messages to the screens, schedules their loads and draws
// the frame around the current one.
type app struct {
	env
	relay             relayState // as last sent to the screens
	options           Options
	tabs              []tab // the numbered tabs, then the stack of screens opened over them
	current           int   // index in tabs
	baseTab           int   // the numbered tab below the stack
	lastID            int
	switchingTo       string // the context that is being connected
	pendingWrites     int    // confirmed dialogs whose request has not returned
	command           commandLine
	pendingSearch     string   // the command line's search that is in flight
	results           []result // outcomes that fill the window, until each is closed
	top               int      // first visible line of the help or the result
	w, h              int
	now               time.Time
	paused            bool
	showingHelp       bool
	disconnectedAt    time.Time // when the connection was last lost
	status            admin.Status
	hasStatus         bool // a status has been received
	statusInFlight    bool
	statusRequestedAt time.Time
	statusRequestErr  error // error from the last status request
	statusText        string
	statusIsError     bool // errors stay until esc, a change of screen, a dialog or a new message
	statusIsOutcome   bool // the text reports a write, so a failed refresh does not replace it
	statusIsOffline   bool // the text is a connection error, which is cleared on reconnection
}

// tab is a screen and its loading state.
type tab struct {
	screen
	id           int // unique, so that responses for a closed screen are dropped
	loading      bool
	reloadQueued bool // load again when the current load finishes
	requestedAt  time.Time
	loadedAt     time.Time // time of the last successful load
	err          error     // error from the last load
}

// loadMsg is a tabMsg that carries the response to the screen's load.
type loadMsg tabMsg

// tabMsg wraps the result of a screen's command, so that it can be routed to that screen.
type tabMsg struct {
	tab int // the tab's id, not its index
	at  time.Time
	msg tea.Msg
}

// statusMsg holds the relay's status, which the frame displays.
type statusMsg struct {
	session int
	at      time.Time
	status  admin.Status
	err     error
}

func (m statusMsg) responseErr() error { return m.err }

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
	e := env{contexts: contexts, relayName: o.relayName(), svc: admin.AsAPI(o.Service), actor: o.Actor, storeDir: o.StoreDir, schedule: o.schedule}
	if _, saved := findByID(o.Contexts, o.Context, contextName); saved {
		e.contextFlag = "--context " + input.ShellQuote(o.Context)
	}
	if o.Colour {
		e.theme = &widget.Theme{}
	}
	m := app{env: e, relay: relayState{readOnly: o.ReadOnly}, options: o, now: o.Now()}
	for i, open := range []func(pane) screen{newOverview, newQueues, newEnrolments, newQuarantine, newBackups, newJobs, newLog} {
		m.tabs = append(m.tabs, tab{screen: open(m.newPane()), id: firstID + i})
	}
	m.lastID = firstID + len(m.tabs)
	return m
}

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
	if m.isFromEarlierSession(msg) {
		return m, nil
	}
	switch msg := msg.(type) {
	case switchMsg:
		return m.finishSwitch(msg)
	case tea.WindowSizeMsg:
		m.w, m.h = msg.Width, msg.Height
		return m.broadcast(tea.WindowSizeMsg{Width: m.w, Height: max(0, m.h-frameLines)})
	case tickMsg:
		return m.handleTick(msg)
	case tea.KeyMsg:
		return m.handleKeyBurst(msg)
	case reloadMsg:
		return m.loadTab(m.current)
	case loadMsg:
		return m.handleLoad(msg)
	case tabMsg:
		return m.handleTabMsg(msg)
	case searchMsg:
		return m.handleSearchResult(msg)
	case statusMsg:
		m = m.clearHintOnFailure(m.statusRequestErr, msg.err)
		m.statusInFlight, m.statusRequestErr = false, msg.err
		m = m.trackConnection(msg, msg.at)
		if msg.err == nil {
			return m.recordStatus(msg.status)
		}
	}
	return m, nil
}

// broadcast sends msg to every screen.
func (m app) broadcast(msg tea.Msg) (app, tea.Cmd) {
	var cmds []tea.Cmd
	for i := range m.tabs {
		var cmd tea.Cmd
		m, cmd = m.sendToTab(i, msg)
		cmds = append(cmds, cmd)
	}
	return m, tea.Batch(cmds...)
}

// sendToTab sends msg to one screen. It copies m.tabs, so earlier values of m are unchanged.
func (m app) sendToTab(i int, msg tea.Msg) (app, tea.Cmd) {
	next, cmd := m.tabs[i].update(msg)
	m = m.withTab(i, func(t *tab) { t.screen = next })
	return m, m.routeToTab(i, cmd)
}

func (m app) withTab(i int, change func(t *tab)) app {
	m.tabs = append([]tab{}, m.tabs...)
	change(&m.tabs[i])
	return m
}

// routeToTab wraps cmd so that its result is delivered to tab i.
func (m app) routeToTab(i int, cmd tea.Cmd) tea.Cmd {
	return routeToTabID(m.tabs[i].id, m.options.Now, cmd)
}

func routeToTabID(id int, now func() time.Time, cmd tea.Cmd) tea.Cmd {
	if cmd == nil {
		return nil
	}
	return func() tea.Msg {
		msg := cmd()
		if batch, ok := msg.(tea.BatchMsg); ok {
			for j, c := range batch {
				batch[j] = routeToTabID(id, now, c)
			}
			return batch
		}
		if msg == nil {
			return nil
		}
		return tabMsg{id, now(), msg}
	}
}

// tabIndex returns the position in tabs of the screen with this id, or -1 if it was closed.
func (m app) tabIndex(id int) int {
	return slices.IndexFunc(m.tabs, func(t tab) bool { return t.id == id })
}

// handleTabMsg handles the result of a screen's own command. The outcome of a write is
// reported even if its screen has been closed.
func (m app) handleTabMsg(msg tabMsg) (app, tea.Cmd) {
	m = m.trackConnection(msg.msg, msg.at)
	switch v := msg.msg.(type) {
	case doneMsg:
		m = m.reportOutcome(v, msg.at)
		m.statusIsOutcome = !v.isHint
	case pendingWritesMsg:
		m.pendingWrites += int(v)
		return m, nil
	}
	i := m.tabIndex(msg.tab)
	if i < 0 {
		return m, nil
	}
	switch v := msg.msg.(type) {
	case reloadMsg:
		return m.loadTab(i)
	case copyMsg:
		return m.copyToClipboard(string(v))
	case openMsg:
		if i != m.current || m.isTyping() { // the operator has moved on
			return m, nil
		}
		return m.setStatus(m.withContextFlag(v.hint), nil).pushScreen(v.open(m.newPane(), v.arg))
	case jumpMsg:
		if next, cmd, ok := m.openByName(v.name, v.arg); ok {
			return next, cmd
		}
		return m.setStatus("", fmt.Errorf("there is no %s screen", v.name)), nil
	case doneMsg:
		m, cmd := m.sendToTab(i, v)
		m, again := m.loadTab(i)
		return m, tea.Batch(cmd, again)
	}
	if err := errorOf(msg.msg); err != nil && !(m.isDisconnected(err) && isRunPoll(msg.msg)) {
		m = m.setStatus("", err)
		_, m.statusIsOutcome = msg.msg.(runMsg)
	}
	return m.sendToTab(i, msg.msg)
}

// reportOutcome displays the outcome of a write.
func (m app) reportOutcome(done doneMsg, at time.Time) app {
	if done.err != nil {
		return m.setStatus("", done.err).trackConnection(response[result]{err: done.err}, at)
	}
	if len(done.lines) > 0 || done.value != "" {
		m.results, m.top = append(slices.Clip(m.results), done.result), 0
	}
	return m.setStatus(done.text, nil)
}

// isRunPoll reports whether msg is the result of polling a job run.
func isRunPoll(msg tea.Msg) bool {
	r, ok := msg.(runMsg)
	return ok && r.id != 0
}

// setStatus displays text in the status line, or err if it is not nil.
func (m app) setStatus(text string, err error) app {
	m.statusText, m.statusIsError, m.statusIsOffline = widget.Sanitise(text), err != nil, m.isDisconnected(err)
	m.statusIsOutcome = false
	if err == nil {
		return m
	}
	m.statusText = widget.Sanitise(err.Error())
	if m.options.Unsent(err) {
		m.statusText = "nothing was changed" // the status line already says that the relay is unreachable
	}
	return m
}

// trackConnection records whether a request that ended at the given time reached the relay.
func (m app) trackConnection(msg tea.Msg, at time.Time) app {
	f, ok := msg.(fallibleMsg)
	if !ok {
		return m
	}
	switch err := f.responseErr(); {
	case !m.relay.disconnected && m.isDisconnected(err):
		m.relay.disconnected, m.disconnectedAt = true, at
	case m.relay.disconnected && err == nil:
		m.relay.disconnected = false
		if m.statusIsOffline {
			m = m.setStatus("", nil)
		}
	default:
		return m
	}
	m, _ = m.broadcast(m.relay) // only a change of hasEvidence makes a screen return a command
	return m
}

func (m app) isDisconnected(err error) bool { return err != nil && m.options.Gone(err) }

func errorOf(msg tea.Msg) error {
	if f, ok := msg.(fallibleMsg); ok {
		return f.responseErr()
	}
	return nil
}

func (m app) copyToClipboard(s string) (app, tea.Cmd) {
	put := m.options.copyToClipboard
	switch {
	case put == nil:
		return m.setStatus("", errors.New("this terminal has no clipboard")), nil
	case len(s) > maxClipboardBytes:
		return m.setStatus("", fmt.Errorf("too much to copy: %s; the limit is %s", formatSize(int64(len(s))), formatSize(maxClipboardBytes))), nil
	}
	m = m.setStatus("copied "+countOf(len(s), "byte")+", if the terminal allows it", nil)
	return m, func() tea.Msg { put(s); return nil }
}

// maxClipboardBytes limits copied text to a size that terminals accept.
const maxClipboardBytes = 64 << 10

// newPane returns the state that a new screen starts with.
func (m app) newPane() pane {
	return pane{env: m.env, now: m.now, w: m.w, h: max(0, m.h-frameLines), relayState: m.relay}
}

func (m app) isTooSmall() bool { return m.w < minWidth || m.h < minHeight }
