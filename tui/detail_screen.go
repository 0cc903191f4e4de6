package tui

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// detailSpec describes a detailScreen.
type detailSpec[T any] struct {
	// The title and the ID must identify the value, so that a late response for another
	// value is dropped. The ID is optional.
	title, id string
	titleOf   func(m detailScreen[T]) string // replaces title if the title can change
	initial   *T                             // displayed until the first response, or always if fetch is nil
	modes     []string                       // optional views that "o" cycles through; fetch gets the current one
	fetch     func(ctx context.Context, mode string) (T, error)
	// A removable value stays on screen with removed set once fetch returns ErrNotFound
	// or, if there is no fetch, once a write has succeeded. Further writes are not offered.
	removable bool
	// lines draws m.value for a window of w×h cells; further lines scroll. It must
	// sanitise text, for example with drawDetailRows or widget.Wrap.
	lines   func(m detailScreen[T], w, h int) []string
	actions []rowAction[T] // each receives the value as its only row
	// links lists what enter can open. lines must draw "▸" at the selected one. It may be nil.
	links func(m detailScreen[T]) []link
	// onKey handles the keys that are not actions. It may be nil.
	onKey func(m detailScreen[T], msg tea.KeyMsg) (pane, tea.Cmd)
	// footer replaces the default choice and order of the screen's keys. It may be nil.
	footer func(m detailScreen[T]) []key.Binding
}

// detailScreen displays one value as scrollable text and refreshes it.
type detailScreen[T any] struct {
	pane
	spec    *detailSpec[T]
	mode    string
	value   T
	loaded  bool   // value came from fetch
	removed bool   // the value no longer exists on the relay
	writing bool   // a confirmed write has not finished
	err     error  // error from the last load
	top     int    // first visible line
	linkID  string // the selected link
}

// detailMsg is the response to the load of a detailScreen.
type detailMsg[T any] struct {
	requestID [3]string
	value     T
	removed   bool
	err       error
}

func (m detailMsg[T]) responseErr() error { return m.err }

func newDetailScreen[T any](p pane, spec detailSpec[T]) detailScreen[T] {
	m := detailScreen[T]{pane: p, spec: &spec, mode: cmp.Or(spec.modes...)}
	if spec.initial != nil {
		m.value = *spec.initial
	}
	return m
}

// requestID identifies what the screen displays.
func (m detailScreen[T]) requestID() [3]string { return [3]string{m.spec.title, m.spec.id, m.mode} }

func (m detailScreen[T]) hasValue() bool { return m.loaded || m.spec.initial != nil }

func (m detailScreen[T]) load() tea.Cmd {
	switch {
	case m.child != nil:
		return m.child.load()
	case m.spec.fetch == nil:
		return nil
	}
	return request(func(ctx context.Context) (T, error) { return m.spec.fetch(ctx, m.mode) }, func(v T, err error) tea.Msg {
		if m.spec.removable && errors.Is(err, admin.ErrNotFound) {
			return detailMsg[T]{requestID: m.requestID(), removed: true}
		}
		return detailMsg[T]{requestID: m.requestID(), value: v, err: err}
	})
}

func (m detailScreen[T]) update(msg tea.Msg) (_ screen, cmd tea.Cmd) {
	m.pane = m.applyCommonMsg(msg)
	switch msg := msg.(type) {
	case detailMsg[T]:
		if msg.requestID != m.requestID() {
			return m, nil
		}
		m.err = msg.err
		if msg.removed {
			m.removed = true
		} else if msg.err == nil {
			m.value, m.loaded, m.removed = msg.value, true, false
		}
		return m, nil
	case doneMsg:
		if m.writing && m.spec.removable && m.spec.fetch == nil {
			m.removed = msg.err == nil || errors.Is(msg.err, admin.ErrNotFound)
		}
		m.writing = false
	case tea.KeyMsg:
		if m.child == nil {
			return m.handleKey(msg)
		}
	}
	m.pane, cmd = m.updateChild(msg)
	return m, cmd
}

func (m detailScreen[T]) handleKey(msg tea.KeyMsg) (_ screen, cmd tea.Cmd) {
	if m.dialog != nil {
		var confirmed bool
		m.pane, cmd, confirmed = m.updateDialog(msg)
		m.writing = m.writing || confirmed
		return m, cmd
	}
	var handled bool
	if m, cmd, handled = m.handleLinkKey(msg); handled {
		return m, cmd
	}
	if m.top, handled = widget.Scroll(m.top, msg, len(m.textLines(m.w, m.h)), m.h); handled {
		return m, nil
	}
	if key.Matches(msg, m.modeKeys()...) {
		m.mode, m.loaded, m.err = nextAfter(m.mode, m.spec.modes...), false, nil
		return m, reload
	}
	if m.pane, cmd, handled = runAction(m.pane, msg, m.availableActions(), []T{m.value}, nil); !handled && m.spec.onKey != nil {
		m.pane, cmd = m.spec.onKey(m, msg)
	}
	return m, cmd
}

// availableActions returns no actions until there is a value, and no writes once it is removed.
func (m detailScreen[T]) availableActions() []rowAction[T] {
	if !m.hasValue() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(m.spec.actions), func(a rowAction[T]) bool { return m.removed && a.dialog != nil })
}

// actionKeys returns the keys of the actions that can run now, followed by more.
func (m detailScreen[T]) actionKeys(more ...key.Binding) []key.Binding {
	return append(actionBindings(m.pane, m.availableActions(), []T{m.value}, nil), more...)
}

// modeKeys returns the key that switches to the next mode, if there are modes.
func (m detailScreen[T]) modeKeys() []key.Binding {
	if len(m.spec.modes) < 2 {
		return nil
	}
	return []key.Binding{widget.Bind(nextAfter(m.mode, m.spec.modes...), keys.State.Keys()...)}
}

func (m detailScreen[T]) textLines(w, h int) []string {
	switch {
	case m.hasValue():
		return m.spec.lines(m, w, h)
	case m.err != nil:
		return widget.Wrap("Cannot load: "+m.err.Error(), w, h)
	}
	return []string{"loading …"}
}

func (m detailScreen[T]) view(w, h int) string {
	if m.child != nil {
		return m.child.view(w, h)
	}
	return m.overlayDialog(widget.ScrolledView(m.theme, m.textLines(w, h), m.top, w, h), w, h)
}

func (m detailScreen[T]) title() string {
	title := m.spec.title
	if m.spec.titleOf != nil {
		title = m.spec.titleOf(m)
	}
	return widget.Sanitise(title)
}

func (m detailScreen[T]) goBack() (_ screen, closed bool) {
	m.pane, closed = m.closeChildOrDialog()
	return m, closed
}

func (m detailScreen[T]) keyBindings() []key.Binding {
	switch modal := m.modalKeys(filter{}); {
	case modal != nil:
		return modal
	case m.spec.footer != nil:
		return m.spec.footer(m)
	}
	return m.actionKeys(append(m.modeKeys(), keys.Back, widget.KeyUp, widget.KeyDown)...)
}
