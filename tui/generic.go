package tui

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
)

// rowAction is a key of a listScreen or detailScreen. Set either dialog or run.
type rowAction[T any] struct {
	key     key.Binding  // made with bind; the root keeps q, r, p, ?, : and the digits
	noRow   bool         // needs no row, like "create"; rows is then nil
	many    bool         // applies to all marked rows, and enables marking with space
	applies func(T) bool // nil means every row
	// dialog confirms a write. It is not offered on a read-only connection.
	dialog func(p pane, rows []T) dialog
	// run does something that changes nothing, such as jump or copyText.
	run func(row T) tea.Cmd
}

// targets returns the rows that the action applies to, and whether it can run.
func (a rowAction[T]) targets(selected, marked []T) (rows []T, ok bool) {
	if a.noRow {
		return nil, true
	}
	if rows = selected; a.many && len(marked) > 0 {
		rows = marked
	}
	rows = slices.DeleteFunc(slices.Clone(rows), func(v T) bool { return a.applies != nil && !a.applies(v) })
	return rows, len(rows) > 0
}

// actionBindings returns the keys of the actions that can run now.
func actionBindings[T any](p pane, actions []rowAction[T], selected, marked []T) (list []key.Binding) {
	for _, a := range actions {
		if _, ok := a.targets(selected, marked); ok && (a.dialog == nil || !p.readOnly) {
			list = append(list, a.key)
		}
	}
	return list
}

// runAction starts the first action that is bound to the key and can run now.
func runAction[T any](p pane, msg tea.KeyMsg, actions []rowAction[T], selected, marked []T) (pane, tea.Cmd) {
	for _, a := range actions {
		rows, ok := a.targets(selected, marked)
		switch {
		case !ok || !key.Matches(msg, a.key):
		case a.dialog != nil:
			return p.ask(a.dialog(p, rows))
		case a.noRow:
			return p, a.run(*new(T))
		default:
			return p, a.run(rows[0])
		}
	}
	return p, nil
}

// modeKey returns the key that switches to the next of the modes, if there are any.
func modeKey(modes []string, at int) []key.Binding {
	if len(modes) < 2 {
		return nil
	}
	return []key.Binding{bind(modes[(at+1)%len(modes)], keys.State.Keys()...)}
}

func modeAt(modes []string, at int) string {
	if len(modes) == 0 {
		return ""
	}
	return modes[at%len(modes)]
}

// listSpec describes a listScreen. All text is sanitised when it is drawn.
type listSpec[T any] struct {
	title   string   // "Invites"
	caption string   // the line above the table
	empty   string   // displayed when there are no rows
	filter  string   // the initial filter, usually the screen's argument
	modes   []string // optional views that "o" cycles through; fetch gets the current one
	columns []column // mark host names with name, and optional columns with drop
	id      func(T) string
	row     func(now time.Time, v T) tableRow
	// fetch loads one page. The screen applies the filter, to the ID and the cells.
	fetch func(ctx context.Context, mode string, p admin.Paging) (admin.Page[T], error)
	// Enter shows the selected row's detail, or else the screen that open returns. Both
	// are optional.
	detail  func(now time.Time, v T) []fact
	open    func(p pane, v T) screen
	actions []rowAction[T]
}

// listScreen is a paged, filterable table with a detail view and actions.
type listScreen[T any] struct {
	listPane[T]
	spec     *listSpec[T]
	mode     int
	detailID string // the row whose detail is displayed
	top      int    // first visible line of the detail
}

func newListScreen[T any](p pane, spec listSpec[T]) screen {
	m := listScreen[T]{listPane: newListPane(p, spec.id, spec.columns...), spec: &spec}
	m.list.filter = newFilter(spec.filter)
	return m
}

func (m listScreen[T]) load() tea.Cmd {
	spec, mode, now := m.spec, modeAt(m.spec.modes, m.mode), m.now
	all := func(ctx context.Context, p admin.Paging) (admin.Page[T], error) { return spec.fetch(ctx, mode, p) }
	return m.read(matching(all, m.list.filter.inForce(), func(v T) []string { return append(spec.row(now, v).cells, spec.id(v)) }))
}

func (m listScreen[T]) update(msg tea.Msg) (screen, tea.Cmd) {
	if k, is := msg.(tea.KeyMsg); is && m.open == nil {
		return m.key(k)
	}
	var cmd tea.Cmd
	m.listPane, cmd = m.told(msg)
	if _, ok := m.list.find(m.detailID); !ok {
		m.detailID = ""
	}
	return m, cmd
}

// chosen returns the selected row, if any, and the marked rows.
func (m listScreen[T]) chosen() (selected, marked []T) {
	if v, ok := m.list.current(); ok {
		selected = []T{v}
	}
	if m.detailID != "" {
		return selected, nil
	}
	return selected, m.list.marks
}

func (m listScreen[T]) markable() bool {
	return !m.readOnly && slices.ContainsFunc(m.spec.actions, func(a rowAction[T]) bool { return a.many })
}

func (m listScreen[T]) key(msg tea.KeyMsg) (screen, tea.Cmd) {
	var cmd tea.Cmd
	var handled bool
	inDetail := m.detailID != ""
	if inDetail && m.dialog == nil {
		m.top, handled = scroll(m.top, msg, len(m.detailLines(m.w)), m.h)
	} else {
		m.listPane, cmd, handled = m.press(msg)
	}
	row, ok := m.list.current()
	switch {
	case handled:
	case !inDetail && key.Matches(msg, modeKey(m.spec.modes, m.mode)...):
		m.mode, m.list.marks = m.mode+1, nil
		m.list, cmd = m.list.start()
	case !inDetail && key.Matches(msg, keys.Mark) && m.markable():
		m.list, cmd = m.list.toggleMark()
	case !inDetail && key.Matches(msg, keys.Open) && ok && m.spec.detail != nil:
		m.detailID, m.top = m.spec.id(row), 0
	case key.Matches(msg, keys.Open) && ok && m.spec.open != nil:
		m.open, cmd = m.spec.open(m.pane, row), reload
	default:
		selected, marked := m.chosen()
		m.pane, cmd = runAction(m.pane, msg, m.spec.actions, selected, marked)
	}
	return m, cmd
}

func (m listScreen[T]) back() (screen, bool) {
	if m.detailID != "" && m.dialog == nil && m.open == nil {
		m.detailID = ""
		return m, true
	}
	var was bool
	m.listPane, was = m.leave()
	return m, was
}

func (m listScreen[T]) title() string {
	if m.detailID != "" {
		return m.titled(m.spec.title + " › details")
	}
	return m.titled(m.spec.title)
}

func (m listScreen[T]) bindings() (list []key.Binding) {
	if now := m.keysNow(); now != nil {
		return now
	}
	selected, marked := m.chosen()
	actions := actionBindings(m.pane, m.spec.actions, selected, marked)
	if m.detailID != "" {
		return append(actions, keys.Back, keys.Up, keys.Down)
	}
	if m.spec.detail != nil || m.spec.open != nil {
		list = append(list, keys.Open)
	}
	if list = append(list, actions...); m.markable() {
		list = append(list, keys.Mark)
	}
	return slices.Concat(list, modeKey(m.spec.modes, m.mode), []key.Binding{keys.Filter, keys.Back}, moving())
}

func (m listScreen[T]) detailLines(w int) []string {
	v, _ := m.list.find(m.detailID)
	return facts(m.look, m.spec.detail(m.now, v), w)
}

func (m listScreen[T]) view(w, h int) string {
	switch {
	case m.open != nil:
		return m.open.view(w, h)
	case m.detailID != "":
		return m.draw(scrolled(m.look, m.detailLines(w), m.top, w, h), w, h)
	}
	caption := joinNonEmpty(modeAt(m.spec.modes, m.mode), m.spec.caption)
	return m.draw(m.list.view(w, h, caption, m.spec.empty, func(v T) tableRow { return m.spec.row(m.now, v) }), w, h)
}

// detailSpec describes a detailScreen.
type detailSpec[T any] struct {
	title string   // "Trace › ID"; it must identify the value, so that late responses are dropped
	modes []string // optional views that "o" cycles through; fetch gets the current one
	fetch func(ctx context.Context, mode string) (T, error)
	// lines draws v for a window of w×h cells; further lines scroll. It must sanitise
	// text, with facts, cut, fit or wrap.
	lines   func(p pane, v T, w, h int) []string
	actions []rowAction[T] // they get the loaded value as their one row
}

// detailScreen displays one value as scrollable text and refreshes it.
type detailScreen[T any] struct {
	textPane
	spec  *detailSpec[T]
	mode  int
	value []T   // empty until loaded
	err   error // of the last load
}

// detailMsg is the response to the load of a detailScreen.
type detailMsg[T any] struct {
	title string
	mode  int
	value T
	err   error
}

func (m detailMsg[T]) failed() error { return m.err }

func newDetailScreen[T any](p pane, spec detailSpec[T]) screen {
	return detailScreen[T]{textPane: textPane{pane: p}, spec: &spec}
}

func (m detailScreen[T]) load() tea.Cmd {
	spec, mode := m.spec, m.mode
	return ask(func(ctx context.Context) (T, error) { return spec.fetch(ctx, modeAt(spec.modes, mode)) },
		func(v T, err error) tea.Msg { return detailMsg[T]{spec.title, mode, v, err} })
}

func (m detailScreen[T]) update(msg tea.Msg) (screen, tea.Cmd) {
	m.pane = m.hear(msg)
	var cmd tea.Cmd
	switch msg := msg.(type) {
	case detailMsg[T]:
		if msg.title == m.spec.title && msg.mode == m.mode {
			if m.err = msg.err; m.err == nil {
				m.value = []T{msg.value}
			}
		}
	case tea.KeyMsg:
		var handled bool
		switch m.textPane, cmd, handled = m.press(msg, len(m.lines(m.w, m.h))); {
		case handled:
		case key.Matches(msg, modeKey(m.spec.modes, m.mode)...):
			m.mode, m.value, m.err, cmd = m.mode+1, nil, nil, reload
		default:
			m.pane, cmd = runAction(m.pane, msg, m.spec.actions, m.value, nil)
		}
	}
	return m, cmd
}

func (m detailScreen[T]) lines(w, h int) []string {
	switch {
	case len(m.value) > 0:
		return m.spec.lines(m.pane, m.value[0], w, h)
	case m.err != nil:
		return wrap("Cannot load: "+m.err.Error(), w, h)
	}
	return []string{"loading …"}
}

func (m detailScreen[T]) view(w, h int) string { return m.show(m.lines(w, h), w, h) }
func (m detailScreen[T]) title() string        { return clean(m.spec.title) }

func (m detailScreen[T]) back() (screen, bool) {
	var was bool
	m.pane, was = m.leave()
	return m, was
}

func (m detailScreen[T]) bindings() []key.Binding {
	if now := m.keysNow(); now != nil {
		return now
	}
	return slices.Concat(actionBindings(m.pane, m.spec.actions, m.value, nil), modeKey(m.spec.modes, m.mode), []key.Binding{keys.Back, keys.Up, keys.Down})
}

// result is the outcome of a write.
type result struct {
	text string // one line for the status bar
	// With lines or a value, the result fills the window until the operator closes it.
	lines []string
	value string // displayed unbroken where it fits, and copied with "y": an invite token
}

// submit returns a dialog's do function. write runs in the background with the operator
// and the reason in a; the screen is reloaded afterwards.
func (e env) submit(write func(ctx context.Context, a admin.Action, d dialog) (result, error)) func(dialog) tea.Cmd {
	return func(d dialog) tea.Cmd {
		return actWithResult(func(ctx context.Context) (result, error) {
			return write(ctx, e.action(strings.TrimSpace(d.why)), d)
		})
	}
}
