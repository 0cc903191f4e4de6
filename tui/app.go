package tui

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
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
	at     time.Time
	status admin.Status
	err    error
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
	d := env{svc: o.Service, actor: o.Actor, storeDir: o.StoreDir, schedule: o.schedule}
	if o.Colour {
		d.theme = &widget.Theme{}
	}
	m := app{env: d, relay: relayState{readOnly: o.ReadOnly}, options: o, now: o.Now()}
	for id, open := range []func(pane) screen{newOverview, newQueues, newEnrolments, newQuarantine, newBackups, newJobs, newLog} {
		m.tabs = append(m.tabs, tab{screen: open(m.newPane()), id: id})
	}
	m.lastID = len(m.tabs)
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
	switch msg := msg.(type) {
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

// handleTick advances the clock and reloads the current tab if a refresh is due.
func (m app) handleTick(msg tickMsg) (app, tea.Cmd) {
	m.now = time.Time(msg)
	m, cmd := m.broadcast(msg)
	cmds := []tea.Cmd{cmd, m.scheduleTick()}
	if m.refreshDue() {
		m, cmd = m.loadTab(m.current)
		cmds = append(cmds, cmd)
	}
	return m, tea.Batch(cmds...)
}

// refreshDue reports whether the current tab should be reloaded. Pausing has no effect
// while the relay is unreachable, so that the TUI notices when it comes back.
func (m app) refreshDue() bool {
	return (!m.paused || m.relay.disconnected) && m.now.Sub(m.tabs[m.current].requestedAt) > m.options.Refresh-m.tickInterval()/2
}

// loadTab requests a tab's data and the relay's status. If the tab is already loading, it
// queues another load instead. At most one status request is in flight.
func (m app) loadTab(i int) (app, tea.Cmd) {
	var cmds []tea.Cmd
	if m.tabs[i].loading {
		m = m.withTab(i, func(t *tab) { t.reloadQueued = true })
	} else if cmd := m.tabs[i].load(); cmd != nil {
		m = m.withTab(i, func(t *tab) { t.loading, t.reloadQueued, t.requestedAt = true, false, m.now })
		id, now := m.tabs[i].id, m.options.Now
		cmds = append(cmds, func() tea.Msg {
			msg := cmd()
			return loadMsg{id, now(), msg}
		})
	}
	if !m.statusInFlight && !loadsStatus(m.tabs[i].screen) {
		m.statusInFlight, m.statusRequestedAt = true, m.now
		cmds = append(cmds, m.requestStatus())
	}
	return m, tea.Batch(cmds...)
}

// loadsStatus reports whether the screen's data includes the relay's status, which then
// needs no separate request.
func loadsStatus(s screen) bool {
	switch s.(type) {
	case detailScreen[admin.Overview], jobsScreen:
		return true
	}
	return false
}

func (m app) requestStatus() tea.Cmd {
	return request(m.svc.Status, func(s admin.Status, err error) tea.Msg { return statusMsg{m.options.Now(), s, err} })
}

func (m app) handleLoad(msg loadMsg) (app, tea.Cmd) {
	err := errorOf(msg.msg)
	m = m.trackConnection(msg.msg, msg.at)
	i := m.tabIndex(msg.tab)
	if i < 0 {
		return m, nil
	}
	m = m.withTab(i, func(t *tab) {
		t.loading, t.err = false, err
		if err == nil {
			t.loadedAt = msg.at
		}
	})
	if loadsStatus(m.tabs[i].screen) {
		m.statusRequestErr = err
	}
	var known, cmd, again tea.Cmd
	if err == nil {
		switch v := msg.msg.(type) {
		case detailMsg[admin.Overview]:
			m, known = m.recordStatus(v.value.Status)
		case response[jobsData]:
			m, known = m.recordStatus(v.value.status)
		}
	}
	if msg.msg != nil && !m.isDisconnected(err) {
		m, cmd = m.sendToTab(i, msg.msg)
	}
	if m.tabs[i].reloadQueued {
		m, again = m.loadTab(i)
	}
	return m, tea.Batch(known, cmd, again)
}

// tabIndex returns the position in tabs of the screen with this id, or -1 if it was closed.
func (m app) tabIndex(id int) int {
	return slices.IndexFunc(m.tabs, func(t tab) bool { return t.id == id })
}

// handleTabMsg handles the result of a screen's own command. The outcome of a write is
// reported even if its screen has been closed.
func (m app) handleTabMsg(msg tabMsg) (app, tea.Cmd) {
	m = m.trackConnection(msg.msg, msg.at)
	done, isDone := msg.msg.(doneMsg)
	if isDone {
		m = m.reportOutcome(done, msg.at)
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

// handleKeyBurst splits keys that arrived in one read and handles them in order. Bubble Tea
// reports esc followed immediately by another key as alt plus that key.
func (m app) handleKeyBurst(msg tea.KeyMsg) (app, tea.Cmd) {
	if msg.Type != tea.KeyRunes || msg.Paste || len(msg.Runes) == 1 && !msg.Alt {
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
	if !m.statusIsError || key.Matches(msg, keys.Back) || !typing && key.Matches(msg, keys.Next, keys.Prev, keys.Screen, keys.Quit) {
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
func (m app) isTyping() bool { return m.command.open || m.tabs[m.current].isTyping() }

func (m app) routeKey(msg tea.KeyMsg) (app, tea.Cmd) {
	switch {
	case key.Matches(msg, keys.ForceQuit):
		return m, tea.Quit
	case m.isTooSmall(): // ignore keys whose effect would be invisible
		if key.Matches(msg, keys.Quit) {
			return m, tea.Quit
		}
		return m, nil
	case len(m.results) > 0:
		return m.handleResultKey(msg)
	case m.command.open:
		return m.handleCommandKey(msg)
	case m.showingHelp && !key.Matches(msg, keys.Next, keys.Prev, keys.Screen, keys.Command):
		m.showingHelp = !key.Matches(msg, keys.Help, keys.Back, keys.Quit, keys.Open)
		m.top, _ = widget.Scroll(m.top, msg, len(m.helpLines(m.w)), m.h-frameLines)
		return m, nil
	case key.Matches(msg, keys.Back):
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
	n := len(tabNames)
	switch {
	case key.Matches(msg, keys.Quit):
		m, cmd, closed := m.goBack()
		if !closed {
			return m, tea.Quit
		}
		return m, cmd
	case key.Matches(msg, keys.Help):
		m.showingHelp, m.top = true, 0
	case key.Matches(msg, keys.Command):
		m.command.open = true
	case key.Matches(msg, keys.Next):
		return m.showTab((m.baseTab + 1) % n)
	case key.Matches(msg, keys.Prev):
		return m.showTab((m.baseTab + n - 1) % n)
	case key.Matches(msg, keys.Screen):
		return m.showTab(int(msg.Runes[0] - '1'))
	case key.Matches(msg, keys.Refresh):
		return m.loadTab(m.current)
	case key.Matches(msg, keys.Pause):
		m.paused = !m.paused
	default:
		return m.sendToTab(m.current, msg)
	}
	return m, nil
}

// handleResultKey handles a key while a result is displayed. Enter does not close it, so that
// a repeated key press cannot lose a token that is shown only once.
func (m app) handleResultKey(msg tea.KeyMsg) (app, tea.Cmd) {
	switch r := m.results[0]; {
	case key.Matches(msg, keys.Back, keys.Quit):
		m.results, m.top = m.results[1:], 0
	case key.Matches(msg, keys.Copy) && r.value != "":
		return m.copyToClipboard(r.value)
	default:
		m.top, _ = widget.Scroll(m.top, msg, len(m.resultLines(m.w)), m.h-frameLines)
	}
	return m, nil
}

// goBack closes what is open in the current screen or, if nothing is, a stacked screen.
func (m app) goBack() (app, tea.Cmd, bool) {
	next, closed := m.tabs[m.current].goBack()
	m = m.withTab(m.current, func(t *tab) { t.screen = next })
	if !closed && !m.isStacked() {
		return m, nil, false
	}
	if !closed {
		m.tabs = m.tabs[:m.current]
		m.current--
		if !m.isStacked() {
			m.current = m.baseTab
		}
	}
	m, cmd := m.loadTab(m.current)
	return m, cmd, true
}

// isStacked reports whether the current screen was opened over a numbered tab.
func (m app) isStacked() bool { return m.current >= len(tabNames) }

// showTab switches to a numbered tab, closes the stacked screens and loads the tab.
func (m app) showTab(i int) (app, tea.Cmd) {
	m.tabs, m.current, m.baseTab, m.showingHelp = m.tabs[:len(tabNames)], i, i, false
	return m.loadTab(i)
}

// maxStacked limits how many screens esc can return through.
const maxStacked = 8

// pushScreen opens a screen over the current one and loads it.
func (m app) pushScreen(s screen) (app, tea.Cmd) {
	m.lastID++
	m.tabs = append(slices.Clone(m.tabs), tab{screen: s, id: m.lastID})
	if n := len(tabNames); len(m.tabs) > n+maxStacked {
		m.tabs = slices.Delete(m.tabs, n, n+1)
	}
	m.current, m.showingHelp = len(m.tabs)-1, false
	return m.loadTab(m.current)
}

// newPane returns the state that a new screen starts with.
func (m app) newPane() pane {
	return pane{env: m.env, now: m.now, w: m.w, h: max(0, m.h-frameLines), relayState: m.relay}
}

func (m app) isTooSmall() bool { return m.w < minWidth || m.h < minHeight }
