package tui

import (
	"slices"

	tea "github.com/charmbracelet/bubbletea"
)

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
