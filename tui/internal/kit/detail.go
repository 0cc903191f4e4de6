package kit

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// DetailSpec describes a Detail.
type DetailSpec[T any] struct {
	Title   string
	Initial *T       // displayed until the first response, or always if Fetch is nil
	Modes   []string // optional views that "o" cycles through
	Fetch   func(ctx context.Context, e Env, mode string) (T, error)
	// A removable value stays on screen, with Removed set, once Fetch returns errkind.ErrNotFound
	// or, if there is no Fetch, once a write has succeeded. Further writes are not offered.
	Removable bool
	// Lines draws d.Value; lines beyond the window scroll. It must sanitise text, for example
	// with Env.DrawFacts or widget.Wrap.
	Lines   func(e Env, d Detail[T]) []string
	Actions []Action[T] // each receives the value as its only row
	// Unframed reports whether Lines gets the whole window in a mode, for charts or panels of its
	// own. It may be nil.
	Unframed func(mode string) bool
	// Links lists what enter can open, and may be nil. Lines must draw "▸" at the selected one.
	Links func(Env, Detail[T]) []Link
}

// Link is a line of a Detail that the operator can select and open.
type Link struct {
	ID   string
	Open Effect
}

// Detail displays one value as scrollable text and refreshes it.
type Detail[T any] struct {
	Value   T
	Mode    string
	Loaded  bool // Value came from Fetch
	Removed bool // the value no longer exists on the relay

	spec   *DetailSpec[T]
	err    error  // from the last load
	top    int    // first visible line
	linkID string // the selected link
}

// detailMsg is the response to the load of a Detail.
type detailMsg[T any] struct {
	mode    string
	value   T
	removed bool
	err     error
}

func (m detailMsg[T]) ResponseErr() error { return m.err }

// LoadedValue returns the value in msg, if that is the response to a successful load of a Detail[T].
func LoadedValue[T any](msg tea.Msg) (_ T, ok bool) {
	m, ok := msg.(detailMsg[T])
	return m.value, ok && m.err == nil && !m.removed
}

// NewDetail returns a screen for one value.
func NewDetail[T any](spec DetailSpec[T]) Detail[T] {
	m := Detail[T]{spec: &spec, Mode: cmp.Or(spec.Modes...)}
	if spec.Initial != nil {
		m.Value = *spec.Initial
	}
	return m
}

func (m Detail[T]) Title() string        { return m.spec.Title }
func (m Detail[T]) IsTyping() bool       { return false }
func (m Detail[T]) Back() (Screen, bool) { return m, false }
func (m Detail[T]) hasValue() bool       { return m.Loaded || m.spec.Initial != nil }

func (m Detail[T]) Load(e Env) tea.Cmd {
	if m.spec.Fetch == nil {
		return nil
	}
	return Request(func(ctx context.Context) (T, error) { return m.spec.Fetch(ctx, e, m.Mode) }, func(v T, err error) tea.Msg {
		if m.spec.Removable && errors.Is(err, errkind.ErrNotFound) {
			return detailMsg[T]{mode: m.Mode, removed: true}
		}
		return detailMsg[T]{mode: m.Mode, value: v, err: err}
	})
}

func (m Detail[T]) Update(e Env, msg tea.Msg) (Screen, Effect) {
	switch msg := msg.(type) {
	case tea.KeyMsg:
		return m.handleKey(e, msg)
	case detailMsg[T]:
		if msg.mode != m.Mode {
			break
		}
		m.err = msg.err
		if msg.removed {
			m.Removed = true
		} else if msg.err == nil {
			m.Value, m.Loaded, m.Removed = msg.value, true, false
		}
	case DoneMsg:
		if m.spec.Removable && m.spec.Fetch == nil {
			m.Removed = msg.Err == nil || errors.Is(msg.Err, errkind.ErrNotFound)
		}
	}
	return m, Effect{}
}

func (m Detail[T]) handleKey(e Env, msg tea.KeyMsg) (Screen, Effect) {
	links, at := m.SelectedLink(e)
	if key.Matches(msg, KeyOpen) && len(links) > 0 {
		return m, links[at].Open
	}
	var handled bool
	if m, handled = m.moveToLink(e, msg); handled {
		return m, Effect{}
	}
	n := len(m.textLines(e))
	if m.top, handled = widget.Scroll(m.top, msg, n, m.visibleLines(e, n)); handled {
		return m, Effect{}
	}
	if key.Matches(msg, m.modeKeys()...) {
		m.Mode, m.Loaded, m.err, m.top = NextAfter(m.Mode, m.spec.Modes...), false, nil, 0
		return m, Effect{Reload: true}
	}
	return m, m.choice().run(e, msg, m.actions())
}

// SelectedLink returns the screen's links and the index of the selected one, by default the first.
func (m Detail[T]) SelectedLink(e Env) (links []Link, at int) {
	if m.spec.Links != nil && m.hasValue() {
		links = m.spec.Links(e, m)
	}
	return links, max(0, slices.IndexFunc(links, func(l Link) bool { return l.ID == m.linkID }))
}

// moveToLink handles a key that selects another link. Beyond the first and last, the keys scroll.
func (m Detail[T]) moveToLink(e Env, msg tea.KeyMsg) (_ Detail[T], handled bool) {
	links, at := m.SelectedLink(e)
	switch {
	case key.Matches(msg, widget.KeyDown) && at < len(links)-1:
		at++
	case key.Matches(msg, widget.KeyUp) && at > 0:
		at--
	case key.Matches(msg, widget.KeyTop):
		m.linkID = ""
		return m, false
	default:
		return m, false
	}
	m.linkID = links[at].ID
	lines := m.textLines(e)
	cursor := slices.IndexFunc(lines, func(l string) bool { return strings.Contains(l, "▸") })
	m.top = widget.KeepVisible(m.top, cursor, len(lines), m.visibleLines(e, len(lines)))
	return m, true
}

func (m Detail[T]) choice() choice[T] { return choice[T]{selected: []*T{&m.Value}} }

// actions returns none until there is a value, and no writes once it is removed.
func (m Detail[T]) actions() []Action[T] {
	if !m.hasValue() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(m.spec.Actions), func(a Action[T]) bool { return m.Removed && a.Dialog != nil })
}

// modeKeys returns the key that switches to the next mode, if there are modes.
func (m Detail[T]) modeKeys() []key.Binding {
	if len(m.spec.Modes) < 2 {
		return nil
	}
	return []key.Binding{widget.Bind(NextAfter(m.Mode, m.spec.Modes...), viewKey)}
}

func (m Detail[T]) Keys(e Env) (list []key.Binding) {
	if links, _ := m.SelectedLink(e); len(links) > 0 {
		list = []key.Binding{KeyOpen}
	}
	c, actions := m.choice(), m.actions()
	return slices.Concat(list, c.keys(e, actions, false), m.modeKeys(), c.keys(e, actions, true), widget.MovementKeys())
}

func (m Detail[T]) isUnframed() bool {
	return m.hasValue() && m.spec.Unframed != nil && m.spec.Unframed(m.Mode)
}

// visibleLines returns how many of n lines the window shows.
func (m Detail[T]) visibleLines(e Env, n int) int {
	if m.isUnframed() {
		return widget.ScrolledHeight(n, e.Height)
	}
	return e.Inside().Height
}

func (m Detail[T]) textLines(e Env) []string {
	if !m.isUnframed() {
		e = e.Inside()
	}
	switch {
	case m.hasValue():
		return m.spec.Lines(e, m)
	case m.err != nil:
		return widget.Wrap("Cannot load: "+e.Suggest(m.err.Error()), e.Width, e.Height)
	}
	return []string{"loading …"}
}

func (m Detail[T]) View(e Env) string {
	lines := m.textLines(e)
	if m.isUnframed() {
		return widget.ScrolledView(e.Theme, lines, m.top, e.Width, e.Height)
	}
	panel := e.Panel(m.Title())
	panel.Caption = m.Mode
	if e.Role != Companion {
		return strings.Join(panel.Scrolled(lines, m.top, e.Width, e.Height), "\n")
	}
	if len(lines) > e.Inside().Height {
		panel.Position = "enter shows more"
	}
	return strings.Join(panel.Draw(panel.Padded(lines), e.Width, e.Height), "\n")
}
