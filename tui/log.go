package tui

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// The log is loaded logPageSize entries at a time. The screen keeps at most maxLogEntries
// entries and about maxLogBytes of their JSON.
const (
	logPageSize   = 200
	maxLogEntries = 10_000
	maxLogBytes   = 32 << 20
)

// logScreen lists the relay log, newest first. Opening an entry shows its JSON. The filter's
// text searches the loaded entries, and reaching the end of the list loads older ones.
type logScreen struct {
	pane
	query         logQuery // the parsed filter, and the kind of entry to show
	ops           []string // the kinds seen so far, sorted
	entries       []admin.LogEntry
	matching      []int // indexes of the entries that match the filter
	loaded        bool
	reachedOldest bool // the log has no older entries
	atLimit       bool // maxLogEntries or maxLogBytes has been reached
	wantOlder     bool // the next load fetches older entries
	toOldest      bool // G was pressed: keep loading, and select the last entry
	table         widget.Table
	filter        filter
}

// logMsg holds a page of the log: the newest entries, or those older than the ID in before.
type logMsg struct {
	scope     admin.LogFilter
	before    int64
	entries   []admin.LogEntry
	more      bool // older entries exist
	unchanged bool // no entry has been added since the last load
	err       error
}

func (m logMsg) responseErr() error { return m.err }

func newLog(p pane) screen {
	return logScreen{pane: p, table: widget.Table{Theme: p.theme, MinFlexWidth: 27, Preview: true}}
}

// load fetches a page of entries. A refresh first fetches only the newest entry and stops
// if it is already loaded, because entries never change and can be large.
func (m logScreen) load() tea.Cmd {
	f, newest := m.query.scope, int64(0)
	f.Limit = logPageSize
	if n := len(m.entries); n > 0 && m.wantOlder {
		f.Before = m.entries[n-1].ID
	} else if n > 0 {
		newest = m.entries[0].ID
	}
	return request(func(ctx context.Context) (p logMsg, err error) {
		if newest != 0 {
			one := f
			one.Limit = 1
			last, err := m.svc.Log(ctx, one)
			if err != nil {
				return logMsg{}, err
			}
			if len(last) > 0 && last[0].ID == newest {
				return logMsg{unchanged: true}, nil
			}
		}
		p.entries, p.more, err = admin.LogPage(ctx, m.svc, f)
		return p, err
	}, func(p logMsg, err error) tea.Msg {
		return logMsg{m.query.scope, f.Before, p.entries, p.more, p.unchanged, err}
	})
}

func (m logScreen) update(msg tea.Msg) (_ screen, cmd tea.Cmd) {
	m.pane = m.applyCommonMsg(msg)
	switch msg := msg.(type) {
	case logMsg:
		return m.applyResponse(msg)
	case tea.KeyMsg:
		if m.child == nil {
			return m.handleKey(msg)
		}
	}
	m.pane, cmd = m.updateChild(msg)
	return m, cmd
}

func (m logScreen) applyResponse(msg logMsg) (screen, tea.Cmd) {
	switch {
	case msg.scope != m.query.scope, msg.unchanged:
		return m, nil
	case isFilterError(msg.err) && !m.loaded && m.filter.Text != "":
		m.filter = m.filter.undoEdit()
		return m.applyFilter(m.query.scope.Op), statusCmd("", msg.err)
	case msg.err != nil:
		m.wantOlder, m.toOldest = false, false
		return m.rebuildTable(), nil
	}
	if m = m.applyPage(msg); !m.toOldest {
		return m.rebuildTable(), nil
	}
	if msg.before != 0 && !m.reachedOldest && !m.atLimit { // appending keeps the table valid, so filter only once, at the end
		m.wantOlder = true
		return m, reload
	}
	m = m.rebuildTable()
	m.table, _ = m.table.Move(tea.KeyMsg{Type: tea.KeyEnd}, m.pageRows()-widget.PreviewLines)
	m.toOldest = !m.reachedOldest && !m.atLimit
	m.wantOlder = m.toOldest
	return m, reload
}

// applyPage appends a page of older entries or prepends a page of the newest. If the newest
// page does not overlap the loaded entries, it replaces them to avoid a gap.
func (m logScreen) applyPage(msg logMsg) logScreen {
	m.loaded = true
	switch {
	case msg.before != 0:
		m.wantOlder = false
		if len(m.entries) == 0 || m.entries[len(m.entries)-1].ID != msg.before {
			return m // the entries changed while the page was loading
		}
		m.entries = append(slices.Clip(m.entries), msg.entries...)
		m.reachedOldest = !msg.more
	default:
		kept, overlaps := []admin.LogEntry{}, false
		if n := len(msg.entries); n > 0 {
			if at := slices.IndexFunc(m.entries, func(e admin.LogEntry) bool { return e.ID == msg.entries[n-1].ID }); at >= 0 {
				kept, overlaps = m.entries[at+1:], true
			}
		}
		keptOldest := m.reachedOldest && overlaps
		m.reachedOldest = keptOldest || !msg.more
		m.entries = append(slices.Clip(msg.entries), kept...)
	}
	m = m.trimToLimit()
	for _, e := range m.entries {
		if at, ok := slices.BinarySearch(m.ops, e.Op); !ok {
			m.ops = slices.Insert(slices.Clone(m.ops), at, e.Op)
		}
	}
	return m
}

// trimToLimit drops the oldest entries that exceed maxLogEntries or maxLogBytes.
func (m logScreen) trimToLimit() logScreen {
	n, size := 0, 0
	for n < min(len(m.entries), maxLogEntries) && size <= maxLogBytes {
		size += len(m.entries[n].Receipt)
		n++
	}
	if n < len(m.entries) {
		m.entries, m.reachedOldest = m.entries[:n], false
	}
	m.atLimit = n == maxLogEntries || size > maxLogBytes
	return m
}

// rebuildTable applies the filter. Cells are formatted later, when they are drawn.
func (m logScreen) rebuildTable() logScreen {
	m.matching = nil
	var rows []widget.Row
	want := newPattern(m.query.text)
	for i, e := range m.entries {
		if len(want) == 0 || want.matchesAny(m.tableRow(e).Cells...) || want.occursIn(string(e.Receipt)) {
			m.matching = append(m.matching, i)
			rows = append(rows, widget.Row{ID: strconv.FormatInt(e.ID, 10)})
		}
	}
	m.table = m.table.WithRows(rows)
	m.table.HasMore = !m.reachedOldest
	return m
}

func (m logScreen) handleKey(msg tea.KeyMsg) (screen, tea.Cmd) {
	if m.filter.open {
		var changed bool
		if m.filter, changed = m.filter.handleKey(msg); changed {
			return m.applyFilter(m.query.scope.Op), reload
		}
		return m, nil
	}
	m.table, _ = m.table.Move(msg, m.pageRows()-widget.PreviewLines)
	m.toOldest = false
	switch e, ok := m.selectedEntry(); {
	case m.table.WantsMore(msg) && !m.reachedOldest && !m.atLimit:
		m.wantOlder, m.toOldest = true, key.Matches(msg, widget.KeyBottom)
		return m, reload
	case key.Matches(msg, keys.Filter):
		m.filter = m.filter.startEditing()
	case key.Matches(msg, keys.Op):
		return m.applyFilter(nextAfter(m.query.scope.Op, append([]string{""}, m.ops...)...)), reload
	case key.Matches(msg, keys.Open) && ok:
		m.child = newLogEntry(m.pane, e)
	case key.Matches(msg, keys.Copy) && ok:
		return m, copyText(entryJSON(e))
	}
	return m, nil
}

// applyFilter parses the filter, for entries of kind op or, with "", of all kinds. If the
// relay would now return other entries, it discards the loaded ones.
func (m logScreen) applyFilter(op string) logScreen {
	before := m.query.scope
	m.query = parseLogQuery(m.filter.appliedText(), m.now)
	m.query.scope.Op, m.toOldest = op, false
	if m.query.scope != before {
		m.entries, m.loaded, m.reachedOldest, m.atLimit, m.wantOlder = nil, false, false, false, false
	}
	return m.rebuildTable()
}

func (m logScreen) selectedEntry() (admin.LogEntry, bool) {
	if i := m.table.SelectedIndex(); i >= 0 && i < len(m.matching) {
		return m.entries[m.matching[i]], true
	}
	return admin.LogEntry{}, false
}

func entryJSON(e admin.LogEntry) string { return strings.Join(prettyJSON(e.Receipt), "\n") }

// newLogEntry shows one log entry in full.
func newLogEntry(p pane, e admin.LogEntry) screen {
	_, about := e.Summary()
	text := append([]string{fmt.Sprintf("%s  %s  entry %d", formatTime(e.At), e.Op, e.ID), widget.Truncate(about, maxFieldBytes), ""}, prettyJSON(e.Receipt)...)
	return newDetailScreen(p, detailSpec[admin.LogEntry]{
		title: fmt.Sprint("entry ", e.ID), initial: &e, actions: []rowAction[admin.LogEntry]{copyAction(entryJSON)},
		lines:  func(_ detailScreen[admin.LogEntry], w, _ int) []string { return widget.WrapLines(text, w) },
		footer: func(m detailScreen[admin.LogEntry]) []key.Binding { return m.actionKeys(widget.MovementKeys()...) },
	})
}

func (m logScreen) title() string { return m.titleWithChild("Log") }

func (m logScreen) isTyping() bool { return m.filter.open }

func (m logScreen) goBack() (_ screen, closed bool) {
	if m.pane, closed = m.closeChildOrDialog(); closed {
		return m, true
	}
	editing := m.filter.open
	m.filter, closed = m.filter.goBack()
	nothingToClear := !closed && m.query.scope.Op == ""
	if editing || nothingToClear {
		return m, closed
	}
	if !closed {
		return m.applyFilter(""), true
	}
	return m.applyFilter(m.query.scope.Op), true
}

func (m logScreen) keyBindings() []key.Binding {
	if modal := m.modalKeys(m.filter); modal != nil {
		return modal
	}
	return append([]key.Binding{keys.Open, keys.Filter, keys.Op, keys.Copy}, widget.MovementKeys()...)
}
