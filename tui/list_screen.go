package tui

import (
	"cmp"
	"slices"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// listSpec describes a listScreen. All text is sanitised when it is drawn.
type listSpec[T any] struct {
	title        string          // for example, "Invites"
	caption      string          // the line above the table
	empty        string          // displayed when there are no rows
	columns      []widget.Column // mark host names with IsName, and optional columns with Drop
	minFlexWidth int             // overrides the minimum width of the column that has no fixed width
	id           func(T) string
	row          func(now time.Time, v T) widget.Row
	order        func(a, b T) int // nil keeps the order of the admin API

	// Set either fetch or search. With fetch, the screen applies the filter to each row's
	// ID and cells. A search applies the screen's filter itself.
	fetch       fetchFunc[T]
	search      func(m listScreen[T]) fetchFunc[T]
	filter      string   // the initial filter, usually the screen's argument
	filterHint  string   // replaces the caption while the filter is being typed
	filterNames []string // if set, the filter is parsed and accepts NAME:VALUE for these names

	// Enter shows the selected row's detail, or else the screen that open returns. Both
	// are optional.
	detail func(now time.Time, v T) []detailRow
	open   func(p pane, v T) screen

	actions    []rowAction[T]
	views      []listView[T]
	alwaysMark bool // space marks rows even if no action with many is available
	// onKey handles the keys that are not actions. It may be nil.
	onKey func(m listScreen[T], msg tea.KeyMsg) (pane, tea.Cmd)
	// footer replaces the default choice and order of the screen's keys. It may be nil.
	footer func(m listScreen[T]) []key.Binding
	// onEvidence returns the spec to use after the relay turns evidence on or off. It may be nil.
	onEvidence func(p pane) listSpec[T]
}

// listView is a key that reloads a list with another spec, such as another sort order.
type listView[T any] struct {
	key        key.Binding
	spec       func(p pane) listSpec[T]
	clearMarks bool
}

// listScreen is a paged, filterable table with a detail view and actions.
type listScreen[T any] struct {
	pane
	spec      *listSpec[T]
	list      list[T]
	query     filterQuery // the parsed filter, if the spec has filterNames
	detailID  string      // the row whose detail is displayed
	top       int         // first visible line of the detail
	bulkWrite bool        // a write to marked rows has not finished
}

func newListScreen[T any](p pane, spec listSpec[T]) listScreen[T] {
	l := list[T]{pager: newPager(spec.id), table: widget.Table{Theme: p.theme, MinFlexWidth: spec.minFlexWidth}, filter: newFilter(spec.filter)}
	m, _ := listScreen[T]{pane: p, list: l}.withSpec(spec) // the app loads every new screen
	return m
}

// withSpec switches to spec and reloads the list. The filter and the marks stay.
func (m listScreen[T]) withSpec(spec listSpec[T]) (_ listScreen[T], cmd tea.Cmd) {
	m.spec, m.list.table.Columns, m.list.order = &spec, spec.columns, spec.order
	m.list, cmd = m.list.restart()
	return m, cmd
}

func (m listScreen[T]) load() tea.Cmd {
	switch {
	case m.child != nil:
		return m.child.load()
	case m.spec.search != nil:
		return m.list.load(m.spec.search(m))
	}
	return m.list.load(filterByText(m.spec.fetch, m.filterText(), func(v T) []string { return append(m.tableRow(v).Cells, m.spec.id(v)) }))
}

func (m listScreen[T]) filterText() string      { return m.list.filter.appliedText() }
func (m listScreen[T]) tableRow(v T) widget.Row { return m.spec.row(m.now, v) }

func (m listScreen[T]) update(msg tea.Msg) (screen, tea.Cmd) { return m.updateList(msg) }

// updateList is update with a concrete result, for screens that embed a listScreen.
func (m listScreen[T]) updateList(msg tea.Msg) (_ listScreen[T], cmd tea.Cmd) {
	hadEvidence := m.hasEvidence
	m.pane = m.applyCommonMsg(msg)
	if m.hasEvidence != hadEvidence && m.spec.onEvidence != nil {
		m.pane, _ = m.updateChild(msg) // no child has onEvidence, so there is no command
		return m.withSpec(m.spec.onEvidence(m.pane))
	}
	if done, ok := msg.(doneMsg); ok {
		m.list = m.list.markRows(done.remaining)
		m.list.created = done.created
		if m.bulkWrite && len(m.list.rows) > maxRefreshRows { // a refresh would not reach all changed rows
			m.list, _ = m.list.restart() // the app reloads after a doneMsg
		}
		m.bulkWrite = false
	}
	if page, ok := msg.(pageMsg[T]); ok {
		m.list, cmd = m.list.applyPage(page)
	} else if k, ok := msg.(tea.KeyMsg); ok && m.child == nil {
		m, cmd = m.handleKey(k)
	} else {
		m.pane, cmd = m.updateChild(msg)
	}
	if _, ok := findByID(m.list.rows, m.detailID, m.spec.id); !ok {
		m.detailID = ""
	}
	m, report := m.parseFilter()
	return m, tea.Batch(cmd, report)
}

// parseFilter parses the filter if it has changed. An invalid filter is undone and reported.
func (m listScreen[T]) parseFilter() (listScreen[T], tea.Cmd) {
	if m.spec.filterNames == nil || m.filterText() == m.query.text {
		return m, nil
	}
	parsed, err := parseFilterQuery(m.filterText(), m.now, m.spec.filterNames...)
	if err != nil {
		m.list.filter = m.list.filter.undoEdit()
		return m, statusCmd("", err)
	}
	m.query = parsed
	return m, nil
}

// selectedAndMarked returns the selected row, if any, and the marked rows.
func (m listScreen[T]) selectedAndMarked() (selected, marked []T) {
	if v, ok := m.list.selectedRow(); ok {
		selected = []T{v}
	}
	if m.detailID != "" {
		return selected, nil
	}
	return selected, m.list.marks
}

func (m listScreen[T]) canMark() bool {
	if m.spec.alwaysMark {
		return true
	}
	return !m.readOnly && slices.ContainsFunc(m.spec.actions, func(a rowAction[T]) bool { return a.many })
}

func (m listScreen[T]) handleKey(msg tea.KeyMsg) (_ listScreen[T], cmd tea.Cmd) {
	if m.dialog != nil {
		var confirmed bool
		if m.pane, cmd, confirmed = m.updateDialog(msg); confirmed {
			m.list, m.bulkWrite = m.list.clearMarks(), len(m.list.marks) > 0
		}
		return m, cmd
	}
	var handled bool
	if m.detailID != "" {
		m.top, handled = widget.Scroll(m.top, msg, len(m.detailLines(m.w)), m.h)
	} else {
		m, cmd, handled = m.handleTableKey(msg)
	}
	if handled {
		return m, cmd
	}
	selected, marked := m.selectedAndMarked()
	if m.pane, cmd, handled = runAction(m.pane, msg, m.spec.actions, selected, marked); !handled && m.spec.onKey != nil {
		m.pane, cmd = m.spec.onKey(m, msg)
	}
	return m, cmd
}

// handleTableKey handles the keys that filter, move, switch views, mark and open.
func (m listScreen[T]) handleTableKey(msg tea.KeyMsg) (_ listScreen[T], cmd tea.Cmd, handled bool) {
	if m.list, cmd, handled = m.list.handleKey(msg, m.pageRows()); handled {
		return m, cmd, true
	}
	row, ok := m.list.selectedRow()
	switch at := slices.IndexFunc(m.spec.views, func(v listView[T]) bool { return key.Matches(msg, v.key) }); {
	case at >= 0:
		if m.spec.views[at].clearMarks {
			m.list = m.list.clearMarks()
		}
		m, cmd = m.withSpec(m.spec.views[at].spec(m.pane))
	case key.Matches(msg, keys.Mark, keys.MarkRange, keys.MarkAll) && m.canMark():
		m.list, cmd = m.list.handleMarkKey(msg, m.pageRows())
	case key.Matches(msg, keys.Open) && ok && m.spec.detail != nil:
		m.detailID, m.top = m.spec.id(row), 0
	case key.Matches(msg, keys.Open) && ok && m.spec.open != nil:
		m.pane, cmd = m.openChild(m.spec.open(m.pane, row))
	default:
		return m, nil, false
	}
	return m, cmd, true
}

func (m listScreen[T]) goBack() (screen, bool) { return m.closeInnermost() }

// closeInnermost is goBack with a concrete result, for screens that embed a listScreen.
func (m listScreen[T]) closeInnermost() (_ listScreen[T], closed bool) {
	if m.pane, closed = m.closeChildOrDialog(); closed {
		return m, true
	}
	if m.detailID != "" {
		m.detailID = ""
		return m, true
	}
	m.list, closed = m.list.goBack()
	m, _ = m.parseFilter() // the filter is unchanged or empty, so it is valid
	return m, closed
}

func (m listScreen[T]) isTyping() bool { return m.pane.isTyping() || m.list.filter.open }

func (m listScreen[T]) title() string {
	if m.detailID != "" {
		return m.spec.title + " › details"
	}
	return m.titleWithChild(m.spec.title)
}

func (m listScreen[T]) keyBindings() (list []key.Binding) {
	switch modal := m.modalKeys(m.list.filter); {
	case modal != nil:
		return modal
	case m.spec.footer != nil:
		return m.withListKeys(m.spec.footer(m))
	}
	selected, marked := m.selectedAndMarked()
	actions := actionBindings(m.pane, m.spec.actions, selected, marked)
	if m.detailID != "" {
		return append(actions, keys.Back, widget.KeyUp, widget.KeyDown)
	}
	if m.spec.detail != nil || m.spec.open != nil {
		list = append(list, keys.Open)
	}
	list = append(list, actions...)
	if m.canMark() {
		list = append(list, keys.Mark)
	}
	for _, v := range m.spec.views {
		list = append(list, v.key)
	}
	return m.withListKeys(append(list, keys.Filter, keys.Back))
}

// withListKeys adds the keys that mark many rows, and those that move.
func (m listScreen[T]) withListKeys(list []key.Binding) []key.Binding {
	if m.canMark() {
		list = append(list, m.disableAllIfReadOnly(keys.MarkAll, keys.MarkRange)...)
	}
	return append(list, widget.MovementKeys()...)
}

func (m listScreen[T]) detailLines(w int) []string {
	v, _ := findByID(m.list.rows, m.detailID, m.spec.id)
	return drawDetailRows(m.theme, m.spec.detail(m.now, v), w)
}

func (m listScreen[T]) view(w, h int) string {
	caption := m.spec.caption
	switch {
	case m.child != nil:
		return m.child.view(w, h)
	case m.detailID != "":
		return m.overlayDialog(widget.ScrolledView(m.theme, m.detailLines(w), m.top, w, h), w, h)
	case m.list.filter.open:
		caption = cmp.Or(m.spec.filterHint, caption)
	}
	return m.overlayDialog(m.list.view(w, h, caption, m.spec.empty, m.tableRow), w, h)
}

// nextAfter returns the value that follows v in a cycle.
func nextAfter[V comparable](v V, cycle ...V) V {
	return cycle[(slices.Index(cycle, v)+1)%len(cycle)]
}
