package kit

import (
	"context"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// preview is the screen of a list's selected row, loaded in the background. At most one load is
// in flight, so a key that is held down does not flood the relay.
type preview struct {
	previewMsg
	loading bool
	stale   bool // the list was refreshed after the load began
}

// previewMsg holds the loaded screen of a row. It is not a Response, because its error concerns
// only the preview.
type previewMsg struct {
	rowID  string
	screen Screen
	err    error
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
	if !ok || m.preview.isOf(m.spec.ID(row)) && !m.preview.stale {
		return m, effect
	}
	m.preview.loading, m.preview.stale = true, false
	id, screen := m.spec.ID(row), m.spec.Open(row)
	effect.Cmd = tea.Batch(effect.Cmd, Request(
		func(ctx context.Context) (Screen, error) { return LoadNow(ctx, area, screen) },
		func(loaded Screen, err error) tea.Msg { return previewMsg{id, loaded, err} }))
	return m, effect
}

// drawPreview draws the screen of the selected row. Until that is loaded, it shows what the row has.
func (m List[T]) drawPreview(e Env) []string {
	row, ok := m.list.selectedRow()
	if !ok {
		return nil
	}
	screen := m.opener()(row)
	if m.preview.isOf(m.spec.ID(row)) {
		screen = m.preview.screen
		if m.preview.err != nil {
			panel := e.Panel(screen.Title())
			text := widget.WrapLines([]string{"Cannot load: " + m.preview.err.Error()}, e.Inside().Width)
			return panel.Draw(panel.Padded(text), e.Width, e.Height)
		}
	}
	return linesOf(e, screen)
}
