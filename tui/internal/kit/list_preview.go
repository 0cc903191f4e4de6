package kit

import (
	"context"
	"strings"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// companion is a screen that is drawn beside a list. It shows its own error, so that a fault in
// its data does not hide the list.
type companion struct {
	screen Screen
	err    error // of its last load
}

func (c companion) draw(e Env) []string {
	if c.err == nil {
		return strings.Split(c.screen.View(e), "\n")
	}
	panel := e.Panel(c.screen.Title())
	text := Map(widget.WrapLines([]string{"Cannot load: " + e.Suggest(c.err.Error())}, e.Inside().Width), e.Theme.Alarm)
	return panel.Draw(panel.Padded(text), e.Width, e.Height)
}

// preview is the screen of a list's selected row, loaded in the background. At most one load is
// in flight, so a key that is held down does not flood the relay.
type preview struct {
	previewMsg
	loading bool
	stale   bool // the list was refreshed after the load began
}

// previewMsg holds the loaded screen of a row.
type previewMsg struct {
	companion
	rowID string
}

func (p preview) with(msg previewMsg) preview {
	p.previewMsg, p.loading = msg, false
	return p
}

func (p preview) isOf(rowID string) bool { return p.screen != nil && p.rowID == rowID }

// forCompanion returns e for a screen that is drawn beside the current one.
func (e Env) forCompanion() Env {
	if e.Role == Interactive {
		e.Role = Companion
	}
	return e
}

// loadPreview adds the load of the preview to effect, if one is due. A row's Facts need none.
func (m List[T]) loadPreview(e Env, effect Effect) (Screen, Effect) {
	area := m.areas(e).preview
	if m.spec.Open == nil || area.Height == 0 || m.preview.loading {
		return m, effect
	}
	row, ok := m.list.selectedRow()
	if !ok {
		return m, effect
	}
	if isCurrent := m.preview.isOf(m.spec.ID(row)) && !m.preview.stale; isCurrent {
		return m, effect
	}
	m.preview.loading, m.preview.stale = true, false
	id, screen := m.spec.ID(row), m.spec.Open(row)
	if m.preview.isOf(id) && RefreshesInPart(m.preview.screen) {
		screen = m.preview.screen
	}
	effect.Cmd = tea.Batch(effect.Cmd, Request(
		func(ctx context.Context) (Screen, error) { return LoadNow(ctx, area, screen) },
		func(loaded Screen, err error) tea.Msg { return previewMsg{companion{loaded, err}, id} }))
	return m, effect
}

// drawPreview draws the screen of the selected row. Until that is loaded, it shows what the row has.
func (m List[T]) drawPreview(e Env) []string {
	row, ok := m.list.selectedRow()
	if !ok {
		return nil
	}
	if m.preview.isOf(m.spec.ID(row)) {
		return m.preview.draw(e)
	}
	return companion{screen: m.opener()(row)}.draw(e)
}
