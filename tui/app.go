package tui

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
)

// app is the root: it routes messages to the screens, has them load, and draws the
// frame around the one that is shown.
type app struct {
	env
	o         Options
	tabs      []tab // the numbered tabs, then the stack of screens opened over them
	shown     int   // index in tabs
	base      int   // the numbered tab below the stack
	lastID    int
	command   commandLine
	searching string   // the command line's search that is in flight
	results   []result // outcomes that fill the window, until each is closed
	top       int      // first visible line of the help or the result
	w, h      int
	now       time.Time
	paused    bool
	help      bool
	gone      time.Time // since when the relay is, zero while it is there
	status    admin.Status
	knows     bool // status was answered
	asking    bool // for the status
	askedAt   time.Time
	statusErr error // of the last request for the status
	said      string
	saidErr   bool // it is an error: it stays until esc, another screen, a dialog or what is said next
	offline   bool // it says that no relay was there: it goes when one is
}

// tab is a screen and how its loads stand.
type tab struct {
	screen
	id     int  // unique, so that responses for a closed screen are dropped
	flying bool // a load
	again  bool // load once more when that one is back
	asked  time.Time
	loaded time.Time // when the last good answer came
	err    error     // of the last load, nil when it was good
}

// loadMsg is a tabMsg that carries the response to the screen's load.
type loadMsg tabMsg

// tabMsg is what a command of a tab's screen answered.
type tabMsg struct {
	tab int // its id
	at  time.Time
	msg tea.Msg
}

// statusMsg is the relay's health for the frame.
type statusMsg struct {
	at  time.Time
	s   admin.Status
	err error
}

func (m statusMsg) failed() error { return m.err }

// The smallest window that the screens are drawn in.
const (
	minWidth  = 60
	minHeight = 16
)

// frameLines is what the frame takes of the window's height.
const frameLines = 4

func newApp(o Options) app {
	o = o.whole()
	d := env{svc: o.Service, actor: o.Actor, storeDir: o.StoreDir, readOnly: o.ReadOnly, after: o.after}
	if o.Colour {
		d.look = &look{}
	}
	m := app{env: d, o: o, now: o.Now()}
	for id, open := range []func(pane) screen{newOverview, newQueues, newEnrolments, newQuarantine, newBackups, newJobs, newLog} {
		m.tabs = append(m.tabs, tab{screen: open(m.newPane()), id: id})
	}
	m.lastID = len(m.tabs)
	return m
}

// beat is how often the time moves on.
func (m app) beat() time.Duration { return min(time.Second, m.o.Refresh) }

func (m app) tick() tea.Cmd {
	now := m.o.Now
	return tea.Tick(m.beat(), func(time.Time) tea.Msg { return tickMsg(now()) })
}

// Init begins the first load.
func (m app) Init() tea.Cmd {
	return tea.Batch(m.tick(), func() tea.Msg { return reloadMsg{} })
}

// Update takes a message.
func (m app) Update(msg tea.Msg) (tea.Model, tea.Cmd) {
	return m.take(msg)
}

func (m app) take(msg tea.Msg) (app, tea.Cmd) {
	switch msg := msg.(type) {
	case tea.WindowSizeMsg:
		m.w, m.h = msg.Width, msg.Height
		return m.all(tea.WindowSizeMsg{Width: m.w, Height: max(0, m.h-frameLines)})
	case tickMsg:
		return m.ticked(msg)
	case tea.KeyMsg:
		return m.keys(msg)
	case reloadMsg:
		return m.load(m.shown)
	case loadMsg:
		return m.loadedTab(msg)
	case tabMsg:
		return m.answer(msg)
	case searchMsg:
		return m.searched(msg)
	case statusMsg:
		m.asking, m.statusErr = false, msg.err
		m = m.heard(msg, msg.at)
		if msg.err == nil {
			return m.know(msg.s)
		}
	}
	return m, nil
}

// all gives a message to every screen.
func (m app) all(msg tea.Msg) (app, tea.Cmd) {
	var cmds []tea.Cmd
	for i := range m.tabs {
		var cmd tea.Cmd
		m, cmd = m.give(i, msg)
		cmds = append(cmds, cmd)
	}
	return m, tea.Batch(cmds...)
}

// give gives a message to one screen. m.tabs of before stays as it was.
func (m app) give(i int, msg tea.Msg) (app, tea.Cmd) {
	next, cmd := m.tabs[i].update(msg)
	m = m.set(i, func(t *tab) { t.screen = next })
	return m, m.wrap(i, cmd)
}

func (m app) set(i int, change func(t *tab)) app {
	m.tabs = append([]tab{}, m.tabs...)
	change(&m.tabs[i])
	return m
}

// wrap has what a screen's command answers come back to that screen.
func (m app) wrap(i int, cmd tea.Cmd) tea.Cmd { return addressed(m.tabs[i].id, m.o.Now, cmd) }

func addressed(id int, now func() time.Time, cmd tea.Cmd) tea.Cmd {
	if cmd == nil {
		return nil
	}
	return func() tea.Msg {
		msg := cmd()
		if batch, ok := msg.(tea.BatchMsg); ok {
			for j, c := range batch {
				batch[j] = addressed(id, now, c)
			}
			return batch
		}
		if msg == nil {
			return nil
		}
		return tabMsg{id, now(), msg}
	}
}

// ticked moves the time on and refreshes what is due.
func (m app) ticked(msg tickMsg) (app, tea.Cmd) {
	m.now = time.Time(msg)
	m, cmd := m.all(msg)
	cmds := []tea.Cmd{cmd, m.tick()}
	if m.due() {
		m, cmd = m.load(m.shown)
		cmds = append(cmds, cmd)
	}
	return m, tea.Batch(cmds...)
}

// due reports whether what is shown is to be asked anew: paused or not while the
// relay is gone, so that its return is seen.
func (m app) due() bool {
	return (!m.paused || !m.gone.IsZero()) && m.now.Sub(m.tabs[m.shown].asked) > m.o.Refresh-m.beat()/2
}

// load asks for what a tab shows, and for the health of the relay; never twice at
// once.
func (m app) load(i int) (app, tea.Cmd) {
	var cmds []tea.Cmd
	if m.tabs[i].flying {
		m = m.set(i, func(t *tab) { t.again = true })
	} else if cmd := m.tabs[i].load(); cmd != nil {
		m = m.set(i, func(t *tab) { t.flying, t.again, t.asked = true, false, m.now })
		id, now := m.tabs[i].id, m.o.Now
		cmds = append(cmds, func() tea.Msg {
			msg := cmd()
			return loadMsg{id, now(), msg}
		})
	}
	if !m.asking && !tellsStatus(m.tabs[i].screen) {
		m.asking, m.askedAt = true, m.now
		cmds = append(cmds, m.askStatus())
	}
	return m, tea.Batch(cmds...)
}

// tellsStatus reports whether the answer to a screen's load holds the health of the
// relay, so that it need not be asked for as well.
func tellsStatus(s screen) bool {
	switch s.(type) {
	case detailScreen[admin.Overview], jobList:
		return true
	}
	return false
}

func (m app) askStatus() tea.Cmd {
	now := m.o.Now
	return ask(m.svc.Status, func(s admin.Status, err error) tea.Msg { return statusMsg{now(), s, err} })
}

// loadedTab takes the answer to a load.
func (m app) loadedTab(msg loadMsg) (app, tea.Cmd) {
	err := failure(msg.msg)
	m = m.heard(msg.msg, msg.at)
	i := m.index(msg.tab)
	if i < 0 {
		return m, nil
	}
	m = m.set(i, func(t *tab) {
		t.flying, t.err = false, err
		if err == nil {
			t.loaded = msg.at
		}
	})
	if tellsStatus(m.tabs[i].screen) {
		m.statusErr = err
	}
	var known, cmd, again tea.Cmd
	if err == nil {
		switch v := msg.msg.(type) {
		case detailMsg[admin.Overview]:
			m, known = m.know(v.value.Status)
		case jobsMsg:
			m, known = m.know(v.s)
		}
	}
	if msg.msg != nil && !m.isGone(err) {
		m, cmd = m.give(i, msg.msg)
	}
	if m.tabs[i].again {
		m, again = m.load(i)
	}
	return m, tea.Batch(known, cmd, again)
}

// index returns the position in tabs of the screen with this id, or -1 if it was closed.
func (m app) index(id int) int {
	return slices.IndexFunc(m.tabs, func(t tab) bool { return t.id == id })
}

// answer handles the result of a screen's own command. The outcome of a write is
// reported even if its screen has been closed.
func (m app) answer(msg tabMsg) (app, tea.Cmd) {
	m = m.heard(msg.msg, msg.at)
	done, isDone := msg.msg.(doneMsg)
	if isDone {
		m = m.report(done, msg.at)
	}
	i := m.index(msg.tab)
	if i < 0 {
		return m, nil
	}
	switch v := msg.msg.(type) {
	case reloadMsg:
		return m.load(i)
	case copyMsg:
		return m.copied(string(v))
	case jumpMsg:
		if next, cmd, ok := m.goTo(v.name, v.arg); ok {
			return next, cmd
		}
		return m.say("", fmt.Errorf("there is no %s screen", v.name)), nil
	case doneMsg:
		m, cmd := m.give(i, v)
		m, again := m.load(i)
		return m, tea.Batch(cmd, again)
	}
	if err := failure(msg.msg); err != nil && !(m.isGone(err) && followed(msg.msg)) {
		m = m.say("", err)
	}
	return m.give(i, msg.msg)
}

// report displays the outcome of a write.
func (m app) report(done doneMsg, at time.Time) app {
	if done.err != nil {
		return m.say("", done.err).heard(failMsg{done.err}, at)
	}
	if len(done.lines) > 0 || done.value != "" {
		m.results, m.top = append(slices.Clip(m.results), done.result), 0
	}
	return m.say(done.text, nil)
}

// followed reports whether an answer is about a run that goes on to be looked at.
func followed(msg tea.Msg) bool {
	r, is := msg.(runMsg)
	return is && r.id != 0
}

// say puts something into the status line: a text, or an error and whether
// anything was done.
func (m app) say(text string, err error) app {
	m.said, m.saidErr, m.offline = clean(text), err != nil, m.isGone(err)
	if err == nil {
		return m
	}
	m.said = clean(err.Error())
	if m.o.Unsent(err) {
		m.said = "nothing was changed" // the status line already says that the relay is unreachable
	}
	return m
}

// heard learns from an answer whether the relay is there.
func (m app) heard(msg tea.Msg, at time.Time) app {
	f, asks := msg.(failing)
	if !asks {
		return m
	}
	switch {
	case m.isGone(f.failed()):
		if m.gone.IsZero() {
			m.gone = at
			m = m.tellGone()
		}
	case f.failed() == nil && !m.gone.IsZero():
		m.gone = time.Time{}
		if m.offline {
			m = m.say("", nil)
		}
		m = m.tellGone()
	}
	return m
}

// tellGone tells every screen whether the relay is there.
func (m app) tellGone() app {
	m, _ = m.all(goneMsg(!m.gone.IsZero()))
	return m
}

func (m app) isGone(err error) bool { return err != nil && m.o.Gone(err) }

func failure(msg tea.Msg) error {
	if f, ok := msg.(failing); ok {
		return f.failed()
	}
	return nil
}

// copied puts a text on the clipboard of the terminal.
func (m app) copied(s string) (app, tea.Cmd) {
	put := m.o.copy
	switch {
	case put == nil:
		return m.say("", errors.New("this terminal has no clipboard")), nil
	case len(s) > maxCopied:
		return m.say("", fmt.Errorf("too much to copy: %s; the limit is %s", size(int64(len(s))), size(maxCopied))), nil
	}
	m = m.say("copied "+counted(len(s), "byte")+", if the terminal allows it", nil)
	return m, func() tea.Msg { put(s); return nil }
}

// maxCopied is as much as terminals take for the clipboard.
const maxCopied = 64 << 10

// keys takes a key. Keys that came in one go are taken one by one: an esc right
// before another key comes as that key with alt.
func (m app) keys(msg tea.KeyMsg) (app, tea.Cmd) {
	if msg.Type != tea.KeyRunes || msg.Paste || len(msg.Runes) == 1 && !msg.Alt {
		return m.key(msg)
	}
	var cmds []tea.Cmd
	take := func(k tea.Key) {
		var cmd tea.Cmd
		m, cmd = m.key(tea.KeyMsg(k))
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

// key handles one key. An error stays in the status bar until esc, a change of screen
// or the next action.
func (m app) key(msg tea.KeyMsg) (app, tea.Cmd) {
	typing := m.typing()
	if !m.saidErr || key.Matches(msg, keys.Back) || !typing && key.Matches(msg, keys.Next, keys.Prev, keys.Screen, keys.Quit) {
		m = m.say("", nil)
	}
	m.searching = ""
	next, cmd := m.pressed(msg)
	if !typing && next.typing() {
		next = next.say("", nil)
	}
	return next, cmd
}

// typing reports whether keys are text rather than commands.
func (m app) typing() bool { return m.command.open || m.tabs[m.shown].typing() }

func (m app) pressed(msg tea.KeyMsg) (app, tea.Cmd) {
	switch {
	case key.Matches(msg, keys.ForceQuit):
		return m, tea.Quit
	case m.small(): // ignore keys whose effect would be invisible
		if key.Matches(msg, keys.Quit) {
			return m, tea.Quit
		}
		return m, nil
	case len(m.results) > 0:
		return m.resultKey(msg)
	case m.command.open:
		return m.commandKey(msg)
	case m.help && !key.Matches(msg, keys.Next, keys.Prev, keys.Screen, keys.Command):
		m.help = !key.Matches(msg, keys.Help, keys.Back, keys.Quit, keys.Open)
		m.top, _ = scroll(m.top, msg, len(m.helpLines(m.w)), m.h-frameLines)
		return m, nil
	case key.Matches(msg, keys.Back):
		m, cmd, _ := m.back()
		return m, cmd
	case m.typing():
		return m.give(m.shown, msg)
	case msg.Paste: // pasted text is never a command
		return m, nil
	}
	return m.globalKey(msg)
}

// globalKey handles the keys that work on every screen and passes on the others.
func (m app) globalKey(msg tea.KeyMsg) (app, tea.Cmd) {
	n := len(tabNames)
	switch {
	case key.Matches(msg, keys.Quit):
		m, cmd, was := m.back()
		if !was {
			return m, tea.Quit
		}
		return m, cmd
	case key.Matches(msg, keys.Help):
		m.help, m.top = true, 0
	case key.Matches(msg, keys.Command):
		m.command.open = true
	case key.Matches(msg, keys.Next):
		return m.show((m.base + 1) % n)
	case key.Matches(msg, keys.Prev):
		return m.show((m.base + n - 1) % n)
	case key.Matches(msg, keys.Screen):
		return m.show(int(msg.Runes[0] - '1'))
	case key.Matches(msg, keys.Refresh):
		return m.load(m.shown)
	case key.Matches(msg, keys.Pause):
		m.paused = !m.paused
	default:
		return m.give(m.shown, msg)
	}
	return m, nil
}

// resultKey handles a key while a result is displayed. Enter does not close it, so that
// a repeated key press cannot lose a token that is shown only once.
func (m app) resultKey(msg tea.KeyMsg) (app, tea.Cmd) {
	switch r := m.results[0]; {
	case key.Matches(msg, keys.Back, keys.Quit):
		m.results, m.top = m.results[1:], 0
	case key.Matches(msg, keys.Copy) && r.value != "":
		return m.copied(r.value)
	default:
		m.top, _ = scroll(m.top, msg, len(m.resultLines(m.w)), m.h-frameLines)
	}
	return m, nil
}

// back closes what is open in the current screen or, if nothing is, a stacked screen.
func (m app) back() (app, tea.Cmd, bool) {
	next, was := m.tabs[m.shown].back()
	m = m.set(m.shown, func(t *tab) { t.screen = next })
	if !was && !m.stacked() {
		return m, nil, false
	}
	if !was {
		m.tabs = m.tabs[:m.shown]
		m.shown--
		if !m.stacked() {
			m.shown = m.base
		}
	}
	m, cmd := m.load(m.shown)
	return m, cmd, true
}

// stacked reports whether the current screen was opened over a numbered tab.
func (m app) stacked() bool { return m.shown >= len(tabNames) }

// show switches to a numbered tab, closes the stacked screens and loads the tab.
func (m app) show(i int) (app, tea.Cmd) {
	m.tabs, m.shown, m.base, m.help = m.tabs[:len(tabNames)], i, i, false
	return m.load(i)
}

// maxStacked limits how many screens esc can return through.
const maxStacked = 8

// push opens a screen over the current one and loads it.
func (m app) push(s screen) (app, tea.Cmd) {
	m.lastID++
	m.tabs = append(slices.Clone(m.tabs), tab{screen: s, id: m.lastID})
	if n := len(tabNames); len(m.tabs) > n+maxStacked {
		m.tabs = slices.Delete(m.tabs, n, n+1)
	}
	m.shown, m.help = len(m.tabs)-1, false
	return m.load(m.shown)
}

// newPane returns the state that a new screen starts with.
func (m app) newPane() pane {
	return pane{env: m.env, now: m.now, w: m.w, h: max(0, m.h-frameLines), gone: !m.gone.IsZero()}
}

func (m app) small() bool { return m.w < minWidth || m.h < minHeight }
