package kit

import "github.com/agentmbx/agentmbx/tui/internal/widget"

// visible returns the positions of the rows on screen.
func (m List[T]) visible(e Env) span {
	t, page, top := m.list.table, m.pageRows(e), 0
	if e.Role == Interactive {
		top = widget.KeepVisible(t.Top, max(0, t.SelectedIndex()), len(t.Rows), page)
	}
	return span{top, min(len(t.Rows), top+page)}
}

// focus returns the rows to refresh: the visible ones, and a quarter as many on each side.
// It extends to the marked rows, because actions depend on their state. A short list is reread whole.
func (m List[T]) focus(e Env) (near focus) {
	if m.spec.Version != nil {
		return focus{span: span{0, PageSize}}
	}
	visible, margin := m.visible(e), m.pageRows(e)/4+1
	near.span = span{max(0, visible.first-margin), visible.end + margin}
	if m.list.isShort() {
		near.span = span{0, PageSize + 1} // also the rows that were added at its end
	}
	if e.Role == Interactive {
		near.selected = m.list.table.Selected
	}
	for i, id := range m.list.ids {
		if m.list.isMarked(id) {
			near.span = span{min(near.first, i), max(near.end, i+1)}
		}
	}
	return near
}

// refreshVisible adds a reload to effect if the last refresh left out a row that is now on screen.
func (m List[T]) refreshVisible(e Env, effect Effect) Effect {
	isIdle := m.list.isComplete() && !m.list.lastLoadFailed
	if isIdle && !e.Paused && m.spec.Version == nil && !m.list.fresh.contains(m.visible(e)) {
		effect.Reload = true
	}
	return effect
}

func (m List[T]) refreshesInPart() bool { return m.list.order == nil && len(m.list.rows) >= PageSize }

// RefreshesInPart reports whether a refresh of s may read much less than s has loaded.
func RefreshesInPart(s Screen) bool {
	partial, ok := s.(interface{ refreshesInPart() bool })
	return ok && partial.refreshesInPart()
}
