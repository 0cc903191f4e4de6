package kit

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// ListSpec describes a List. All text is sanitised when it is drawn.
type ListSpec[T any] struct {
	Title    string // for example, "Invites"
	Caption  string // follows the title; it names the sort order, if there is one
	Empty    string // displayed when there are no rows
	Columns  []widget.Column
	WrapLast bool // as in widget.Table
	ID       func(T) string
	Row      func(Env, T) widget.Row
	Order    func(a, b T) int // nil keeps the order of the admin API

	// Follows keeps a selection on the first row there when newer rows arrive. It is only for a
	// list whose actions change nothing, because the selection moves without a key.
	Follows bool

	// Fetch applies the fields of the query. The list applies its terms to each row's ID,
	// cells and Texts, unless SearchesTerms says that Fetch does.
	Fetch         func(Env, Query) Fetch[T]
	Grammar       Grammar
	Texts         func(T) []string
	SearchesTerms bool
	// KindOf, if set, adds a key that limits the filter to the selected row's kind.
	KindOf func(T) string
	// Summary, if set, is loaded with the rows. The values are drawn above the table.
	Summary func(context.Context, Env) (describe.Facts, error)
	// Below, if set, is loaded with the rows, and drawn under them in a window that is high enough.
	Below Screen
	// Version, if set, is a cheap check for a list whose refresh is costly. It must change
	// whenever the rows do. Only the first page is then reread, so later rows must not change.
	Version func(context.Context, Env) (string, error)

	// Enter opens the screen that Open returns, or else shows the row's Facts with the list's
	// actions. Both are optional. A large window shows that screen as a preview.
	Open  func(T) Screen
	Facts func(Env, T) describe.Facts

	Actions []Action[T]
	Views   []View[T]
}

// View is a key that reloads a list with another spec, such as another sort order.
type View[T any] struct {
	Key        key.Binding
	Spec       func(Env) ListSpec[T]
	ClearMarks bool
}

// List is a paged table with a filter, marks and actions.
type List[T any] struct {
	spec      *ListSpec[T]
	list      listRows[T]
	summary   describe.Facts
	below     companion
	preview   preview
	version   string
	bulkWrite bool // a write to marked rows has not finished
}

// NewList returns a list with an initial filter, which may be empty.
func NewList[T any](spec ListSpec[T], filter string) List[T] {
	return List[T]{list: listRows[T]{pager: newPager(spec.ID), filter: newFilter(filter)}}.withSpec(spec)
}

// withSpec switches to spec and discards the rows. The filter and the marks stay.
func (m List[T]) withSpec(spec ListSpec[T]) List[T] {
	m.spec, m.below, m.list.order = &spec, companion{screen: spec.Below}, spec.Order
	m.list.table.Columns, m.list.table.WrapLast = spec.Columns, spec.WrapLast
	m.list.follows = spec.Follows
	m.list, _ = m.list.restart()
	return m
}

// Filterer is a screen whose filter the command line can set.
type Filterer interface{ WithFilter(text string) Screen }

var _ Filterer = List[any]{}

// WithFilter implements Filterer. If text is rejected, the list returns to its earlier filter.
func (m List[T]) WithFilter(text string) Screen { return m.withFilter(text) }

func (m List[T]) withFilter(text string) List[T] {
	m.list.filter = filter{LineInput: widget.LineInput{Text: text}, previous: m.list.filter.appliedText()}
	m.list, _ = m.list.restart()
	return m
}

func (m List[T]) Title() string  { return m.spec.Title }
func (m List[T]) IsTyping() bool { return m.list.filter.open }

func (m List[T]) Back() (_ Screen, cleared bool) {
	if m.list.filter.open {
		m.version = "" // the restored rows may be older
	}
	m.list, cleared = m.list.goBack()
	return m, cleared
}

// listMsg is the response to the load of a List.
type listMsg[T any] struct {
	pageMsg[T]
	summary   describe.Facts
	below     companion
	version   string
	unchanged bool
	// incomplete replaces the error for a filter that is invalid while it is being typed.
	incomplete bool
}

func (m listMsg[T]) ResponseErr() error { return m.err }

// fetch returns the rows that match the filter.
func (m List[T]) fetch(e Env) Fetch[T] {
	q, err := m.spec.Grammar.Parse(m.list.filter.appliedText(), e.Now)
	switch {
	case err != nil:
		return func(context.Context, admin.Paging) (none admin.Page[T], _ error) { return none, err }
	case m.spec.SearchesTerms:
		return m.spec.Fetch(e, q)
	}
	return Matching(m.spec.Fetch(e, q), q, func(v T) []string {
		texts := append(m.spec.Row(e, v).Cells, m.spec.ID(v))
		if m.spec.Texts != nil {
			texts = append(texts, m.spec.Texts(v)...)
		}
		return texts
	})
}

func (m List[T]) Load(e Env) tea.Cmd {
	return Request(func(ctx context.Context) (msg listMsg[T], err error) {
		msg.generation, msg.version = m.list.generation, m.version
		beginsRefresh := m.list.refreshing && m.list.resume == ""
		isNextPage := m.list.loaded && !m.list.isComplete() && !beginsRefresh
		if m.spec.Version != nil && !isNextPage {
			if msg.version, err = m.spec.Version(ctx, e); err != nil {
				return msg, err
			}
			if msg.unchanged = m.list.isComplete() && msg.version == m.version; msg.unchanged {
				return msg, nil
			}
		}
		msg.pageMsg = m.list.load(ctx, m.fetch(e), m.focus(e))
		isBeingTyped := m.list.filter.open && m.list.filter.appliedText() != ""
		if isBeingTyped && !m.list.loaded && IsFilterError(msg.err) {
			msg.err, msg.incomplete = nil, true
			return msg, nil
		}
		if msg.err == nil && m.spec.Summary != nil {
			msg.summary, err = m.spec.Summary(ctx, e)
		}
		if cmp.Or(msg.err, err) == nil && m.below.screen != nil {
			msg.below.screen, msg.below.err = LoadNow(ctx, e.forCompanion(), m.below.screen)
		}
		return msg, err
	}, func(msg listMsg[T], err error) tea.Msg {
		msg.err = cmp.Or(msg.err, err)
		return msg
	})
}

func (m List[T]) Update(e Env, msg tea.Msg) (_ Screen, effect Effect) {
	switch msg := msg.(type) {
	case tea.KeyMsg:
		m, effect = m.handleKey(e, msg)
		return m.loadPreview(e, m.refreshVisible(e, effect))
	case listMsg[T]:
		if !msg.unchanged {
			m, effect = m.applyLoad(msg)
		}
		return m.loadPreview(e, m.refreshVisible(e, effect))
	case previewMsg:
		m.preview = m.preview.with(msg)
		return m.loadPreview(e, effect)
	case tea.WindowSizeMsg:
		return m.loadPreview(e, m.refreshVisible(e, effect))
	case RefreshMsg:
		m.version, m.list.pager = "", m.list.rereadAll()
	case ConfirmedMsg:
		m.list, m.bulkWrite = m.list.clearMarks(), len(m.list.marks) > 0
	case DoneMsg:
		m.list.created = msg.Created
		hidesNewRow := msg.Created != "" && m.list.filter.Text != "" && !m.list.filter.open
		switch { // the app reloads after a DoneMsg
		case hidesNewRow:
			m.list.filter = filter{}
			m.list, _ = m.list.restart()
		case m.bulkWrite, msg.Created != "": // the changed rows may be anywhere
			m.list.pager = m.list.rereadAll()
		default:
			m.list.pager = m.list.outdate()
		}
		m.bulkWrite = false
	}
	return m, effect
}

func (m List[T]) applyLoad(msg listMsg[T]) (_ List[T], effect Effect) {
	if msg.incomplete {
		if msg.generation == m.list.generation {
			m.list = m.list.withIncompleteFilter()
		}
		return m, effect
	}
	if msg.err == nil && msg.generation == m.list.generation {
		m.summary, m.below, m.version = msg.summary, msg.below, msg.version
	}
	m.list, effect = m.list.applyPage(msg.pageMsg)
	if msg.err == nil && m.list.isComplete() { // not after each page of a long list
		m.preview.stale = true
	}
	return m, effect
}

func (m List[T]) choice() choice[T] {
	c := choice[T]{marked: m.list.marks}
	if v, ok := m.list.selectedRow(); ok {
		c.selected = []*T{&v}
	}
	return c
}

func (m List[T]) canMark(e Env) bool {
	return !e.ReadOnly && slices.ContainsFunc(m.spec.Actions, func(a Action[T]) bool { return a.Many })
}

func (m List[T]) handleKey(e Env, msg tea.KeyMsg) (_ List[T], effect Effect) {
	page := m.pageRows(e)
	var handled bool
	if m.list, effect, handled = m.list.handleKey(msg, page); handled {
		return m, effect
	}
	switch at := slices.IndexFunc(m.spec.Views, func(v View[T]) bool { return key.Matches(msg, v.Key) }); {
	case at >= 0:
		if m.spec.Views[at].ClearMarks {
			m.list = m.list.clearMarks()
		}
		return m.withSpec(m.spec.Views[at].Spec(e)), Effect{Reload: true}
	case m.spec.KindOf != nil && key.Matches(msg, keyOnlyKind):
		return m.toggleKind(), Effect{Reload: true}
	case key.Matches(msg, KeyMark, KeyMarkRange, KeyMarkAll) && m.canMark(e):
		if e.Slowed && !key.Matches(msg, KeyMark) { // old rows would leave out new ones
			m.list.pager = m.list.outdate()
		}
		m.list, effect = m.list.handleMarkKey(msg, page)
		return m, effect
	}
	return m, m.choice().run(e, msg, m.actions())
}

// toggleKind removes the kind from the filter or, if it has none, adds that of the selected row.
func (m List[T]) toggleKind() List[T] {
	words := strings.Fields(m.list.filter.Text)
	others := slices.DeleteFunc(slices.Clone(words), func(word string) bool {
		name, _ := m.spec.Grammar.fieldOf(word)
		return name == "kind"
	})
	if row, ok := m.list.selectedRow(); ok && len(others) == len(words) {
		others = append(others, "kind:"+m.spec.KindOf(row))
	}
	return m.withFilter(strings.Join(others, " "))
}

// opener returns what gives the screen of a row, or nil if rows have none.
func (m List[T]) opener() func(T) Screen {
	if m.spec.Open == nil && m.spec.Facts != nil {
		return m.detailOf
	}
	return m.spec.Open
}

// actions returns the spec's actions, after the one that opens a row.
func (m List[T]) actions() []Action[T] {
	open := m.opener()
	if open == nil {
		return m.spec.Actions
	}
	return append([]Action[T]{{Key: KeyOpen, Run: func(_ Env, v T) Effect { return Effect{Open: open(v)} }}}, m.spec.Actions...)
}

// detailOf returns a screen with the facts of a row. It refreshes them by finding the row in the list.
func (m List[T]) detailOf(row T) Screen {
	id := m.spec.ID(row)
	at := slices.Index(m.list.ids, id)
	from, after := m.list.cursorBefore(at)
	nearby := admin.Paging{After: after, Limit: min(at-from+refreshSlack, admin.MaxPage)}
	return NewDetail(DetailSpec[T]{
		Title: "details", Initial: &row, Removable: true, Actions: m.spec.Actions,
		Fetch: func(ctx context.Context, e Env, _ string) (T, error) { return m.findRow(ctx, e, id, nearby) },
		Lines: func(e Env, d Detail[T]) []string {
			facts := m.spec.Facts(e, d.Value)
			if d.Removed {
				facts = slices.Insert(facts, 0, describe.Fact{Label: "note", Value: "no longer in this list", Severity: health.Warning})
			}
			return e.DrawFacts(facts)
		},
	})
}

// findRow looks for a row in the page where it was, and then in the whole list.
func (m List[T]) findRow(ctx context.Context, e Env, id string, nearby admin.Paging) (none T, _ error) {
	page, err := m.fetch(e)(ctx, nearby)
	if v, ok := FindByID(page.Items, id, m.spec.ID); ok || err != nil {
		return v, err
	}
	for paging := (admin.Paging{Limit: admin.MaxPage}); ; {
		page, err := m.fetch(e)(ctx, paging)
		if v, ok := FindByID(page.Items, id, m.spec.ID); ok || err != nil {
			return v, err
		}
		if paging.After = page.Next; page.Next == "" || ctx.Err() != nil {
			return none, cmp.Or[error](ctx.Err(), errkind.ErrNotFound)
		}
	}
}

func (m List[T]) Keys(e Env) []key.Binding {
	if m.list.filter.open {
		return []key.Binding{widget.Bind("apply", "enter"), widget.Bind("cancel", "esc")}
	}
	var mark, markMany []key.Binding
	if m.canMark(e) {
		mark, markMany = []key.Binding{KeyMark}, []key.Binding{KeyMarkAll, KeyMarkRange}
	}
	views := Map(m.spec.Views, func(v View[T]) key.Binding { return v.Key })
	if m.spec.KindOf != nil {
		views = append(views, keyOnlyKind)
	}
	c, actions := m.choice(), m.actions()
	return slices.Concat(c.keys(e, actions, false), []key.Binding{KeyFilter}, mark, views, c.keys(e, actions, true), markMany, widget.MovementKeys())
}
