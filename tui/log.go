package tui

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// The log is loaded logPageSize entries at a time. The screen keeps at most maxLogEntries
// entries and about maxLogBytes of their JSON.
const (
	logPageSize   = 200
	maxLogEntries = 10_000
	maxLogBytes   = 32 << 20
)

// logScreen lists the relay log, newest first. Opening an entry shows its JSON. The filter
// searches the loaded entries, and reaching the end of the list loads older ones.
type logScreen struct {
	pane
	op            string   // the kind of entry to show, or "" for all
	ops           []string // the kinds seen so far, sorted
	entries       []admin.LogEntry
	matching      []int // indexes of the entries that match the filter
	loaded        bool
	reachedOldest bool // the log has no older entries
	atLimit       bool // maxLogEntries or maxLogBytes has been reached
	wantOlder     bool // the next load fetches older entries
	table         widget.Table
	filter        filter
}

// logMsg holds a page of the log: the newest entries, or those older than the ID in before.
type logMsg struct {
	op        string
	before    int64
	entries   []admin.LogEntry
	more      bool // older entries exist
	unchanged bool // no entry has been added since the last load
	err       error
}

func (m logMsg) responseErr() error { return m.err }

func newLog(p pane) screen {
	return logScreen{pane: p, table: widget.Table{Theme: p.theme, MinFlexWidth: 24}}
}

// load fetches a page of entries. A refresh first fetches only the newest entry and stops
// if it is already loaded, because entries never change and can be large.
func (m logScreen) load() tea.Cmd {
	f, newest := admin.LogFilter{Op: m.op, Limit: logPageSize}, int64(0)
	if n := len(m.entries); n > 0 && m.wantOlder {
		f.Before = m.entries[n-1].ID
	} else if n > 0 {
		newest = m.entries[0].ID
	}
	return request(func(ctx context.Context) (p logMsg, err error) {
		if newest != 0 {
			last, err := m.svc.Log(ctx, admin.LogFilter{Op: f.Op, Limit: 1})
			if err != nil || len(last) > 0 && last[0].ID == newest {
				return logMsg{unchanged: err == nil}, err
			}
		}
		p.entries, p.more, err = admin.LogPage(ctx, m.svc, f)
		return p, err
	}, func(p logMsg, err error) tea.Msg { return logMsg{f.Op, f.Before, p.entries, p.more, p.unchanged, err} })
}

func (m logScreen) update(msg tea.Msg) (_ screen, cmd tea.Cmd) {
	m.pane = m.applyCommonMsg(msg)
	switch msg := msg.(type) {
	case logMsg:
		if msg.err != nil || msg.op != m.op {
			m.wantOlder = m.wantOlder && msg.op != m.op
			return m, nil
		}
		if msg.unchanged {
			return m, nil
		}
		return m.applyPage(msg).rebuildTable(), nil
	case tea.KeyMsg:
		if m.child == nil {
			return m.handleKey(msg)
		}
	}
	m.pane, cmd = m.updateChild(msg)
	return m, cmd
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
		m.reachedOldest = m.reachedOldest && overlaps || !msg.more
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
	q := parseLogQuery(m.filter.appliedText(), m.now)
	want := newPattern(q.text)
	for i, e := range m.entries {
		if q.includesTime(e.At) && (len(want) == 0 || want.matchesAny(m.tableRow(e).Cells...) || want.occursIn(string(e.Receipt))) {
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
			m = m.rebuildTable()
		}
		return m, nil
	}
	m.table, _ = m.table.Move(msg, m.pageRows())
	switch e, ok := m.selectedEntry(); {
	case m.table.WantsMore(msg) && !m.reachedOldest && !m.atLimit:
		m.wantOlder = true
		return m, reload
	case key.Matches(msg, keys.Filter):
		m.filter = m.filter.startEditing()
	case key.Matches(msg, keys.Op):
		return m.withOp(nextAfter(m.op, append([]string{""}, m.ops...)...)), reload
	case key.Matches(msg, keys.Open) && ok:
		m.child = newLogEntry(m.pane, e)
	case key.Matches(msg, keys.Copy) && ok:
		return m, copyText(entryJSON(e))
	}
	return m, nil
}

// withOp discards the loaded entries and switches to one kind, or to all kinds for "".
func (m logScreen) withOp(op string) logScreen {
	m.op, m.entries, m.loaded, m.reachedOldest, m.atLimit, m.wantOlder = op, nil, false, false, false, false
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
	m.filter, closed = m.filter.goBack()
	if !closed && m.op != "" {
		return m.withOp(""), true
	}
	return m.rebuildTable(), closed
}

func (m logScreen) keyBindings() []key.Binding {
	if modal := m.modalKeys(m.filter); modal != nil {
		return modal
	}
	return append([]key.Binding{keys.Open, keys.Filter, keys.Op, keys.Copy}, widget.MovementKeys()...)
}

func (m logScreen) view(w, h int) string {
	if h < 3 {
		return widget.Block(nil, w, h)
	}
	if m.child != nil {
		return m.child.view(w, h)
	}
	lines := append([]string{m.theme.Faint(widget.Truncate(m.captionText(), w))}, nonEmpty(m.filter.view(m.theme, w))...)
	emptyText := m.filter.emptyText(m.loaded, "the log is empty")
	switch {
	case m.loaded && m.filter.appliedText() != "" && !m.reachedOldest:
		emptyText = "nothing found yet: press G to search older entries"
	case m.op != "":
		emptyText = m.filter.emptyText(m.loaded, "no entries of kind "+m.op)
	}
	t := m.table
	t.Columns = m.tableColumns(w)
	t.Rows = slices.Clone(t.Rows)
	top, end, _ := t.VisibleRange(h - len(lines))
	for i := top; i < end; i++ {
		e := m.entries[m.matching[i]]
		t.Rows[i] = m.tableRow(e)
		if w < wideLogWidth {
			t.Rows[i].Cells[1] = e.At.UTC().Format(shortTimeLayout)
		}
	}
	return strings.Join(lines, "\n") + "\n" + t.View(w, h-len(lines), emptyText)
}

// Below wideLogWidth columns, times have no year, which leaves more for the summary.
const (
	wideLogWidth    = 100
	shortTimeLayout = "01-02 15:04:05"
)

func (m logScreen) tableColumns(w int) []widget.Column {
	at, kind := len("2006-01-02 15:04:05Z"), len("KIND")
	if w < wideLogWidth {
		at = len(shortTimeLayout)
	}
	for _, op := range m.ops {
		kind = min(18, max(kind, len(op)))
	}
	return []widget.Column{
		{Title: "ID", Width: 8, AlignRight: true, Drop: 2},
		{Title: "TIME (UTC)", Width: at},
		{Title: "KIND", Width: kind},
		{Title: "BY", Width: 12, Drop: 1, IsActor: true},
		{Title: "SUMMARY"},
	}
}

func (m logScreen) captionText() string {
	if m.filter.open {
		return logFilterHint
	}
	if err := parseLogQuery(m.filter.appliedText(), m.now).err; err != nil {
		return err.Error()
	}
	kind := "all kinds"
	if m.op != "" {
		kind = "only " + m.op + " (esc: all)"
	}
	s := "newest first · " + kind
	if m.atLimit && !m.reachedOldest { // put the hint early, because the line may be truncated
		s = "newest first · older: agentmbx relay log · " + kind
	}
	if n := len(m.entries); n > 0 {
		s += fmt.Sprintf(" · %s loaded, back to %s", display.Count(n), formatTime(m.entries[n-1].At))
	}
	return s
}

func (m logScreen) tableRow(e admin.LogEntry) widget.Row {
	by, text := e.Summary()
	return widget.Row{ID: strconv.FormatInt(e.ID, 10), Cells: []string{strconv.FormatInt(e.ID, 10), formatTime(e.At), e.Op, by, text}}
}

// prettyJSON returns raw as indented lines, preserving its numbers and key order.
func prettyJSON(raw json.RawMessage) []string {
	var b bytes.Buffer
	if err := json.Indent(&b, raw, "", "  "); err != nil {
		return []string{string(raw)}
	}
	return strings.Split(b.String(), "\n")
}
