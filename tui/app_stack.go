package tui

import (
	"slices"
	"strings"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// goBack clears the current screen's filter or marks or, if it has none, closes a stacked screen.
// It reports whether it did either.
func (m app) goBack() (app, tea.Cmd, bool) {
	next, cleared := m.tabs[m.current].Back()
	switch {
	case cleared:
		m = m.withTab(m.current, func(t *tab) { t.Screen = next })
	case m.isStacked():
		m = m.popScreen()
	default:
		return m, nil, false
	}
	m, cmd := m.loadTab(m.current)
	return m, cmd, true
}

// isStacked reports whether the current screen was opened over a numbered tab.
func (m app) isStacked() bool { return m.current >= len(tabNames()) }

const overviewTab = 0

func (m app) isOnOverview() bool { return m.current == overviewTab }

// showTab switches to a numbered tab, closes the stacked screens and loads the tab.
func (m app) showTab(i int) (app, tea.Cmd) {
	m.tabs, m.current, m.baseTab, m.showingHelp = m.tabs[:len(tabNames())], i, i, false
	return m.loadTab(i)
}

// maxStacked limits how many screens esc can return through.
const maxStacked = 8

// pushScreen opens a screen over the current one and loads it.
func (m app) pushScreen(s kit.Screen, named bool) (app, tea.Cmd) {
	m.lastID++
	t := tab{Screen: s, id: m.lastID, named: named}
	if !named { // it starts with the data of the screen that opened it
		t.loadedAt = m.tabs[m.current].loadedAt
	}
	m.tabs = append(slices.Clone(m.tabs), t)
	if n := len(tabNames()); len(m.tabs) > n+maxStacked {
		m.tabs = slices.Delete(m.tabs, n, n+1)
	}
	m.current, m.showingHelp = len(m.tabs)-1, false
	return m.loadTab(m.current)
}

// popScreen closes the current screen, if it is stacked.
func (m app) popScreen() app {
	if m.isStacked() {
		m.tabs, m.current = m.tabs[:m.current], m.current-1
	}
	if !m.isStacked() {
		m.current = m.baseTab
	}
	return m
}

// trail returns the screens from the one that the tab line names to the current one.
func (m app) trail() []tab {
	stack := m.tabs[len(tabNames()):]
	for i, t := range slices.Backward(stack) {
		if t.named {
			return stack[i:]
		}
	}
	return slices.Concat(m.tabs[m.baseTab:][:1], stack)
}

// breadcrumbs returns the titles of the trail, such as "Jobs › backup".
func (m app) breadcrumbs() string { return strings.Join(kit.Map(m.trail(), tab.Title), " › ") }
