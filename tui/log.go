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
)

// logPage is how many lines of the log are asked for at once, logMost how many
// are held, and logBytes how much their receipts may come to.
const (
	logPage  = 200
	logMost  = 10_000
	logBytes = 32 << 20
)

// logList lists the relay log, newest first; a line opens to its receipt. The
// filter is a text that is looked for in what was loaded, and in what is loaded
// when the end of it is reached.
type logList struct {
	pane
	op      string   // only lines of this kind, "" for all
	ops     []string // kinds seen
	entries []admin.LogEntry
	shown   []int // places in entries that the filter lets through
	loaded  bool
	end     bool // there are no older ones
	full    bool // no older ones are held
	older   bool // older ones are to be loaded next
	table   table
	filter  filter
}

// logMsg is part of the log: the newest lines, or those before an id.
type logMsg struct {
	op      string
	before  int64
	entries []admin.LogEntry
	more    bool // older entries exist
	same    bool // no entry has been added since the last load
	err     error
}

func (m logMsg) failed() error { return m.err }

func newLog(p pane) screen {
	return logList{pane: p, table: table{look: p.look, flex: 24}}
}

// load asks for the newest line alone, and for more only when it is a new one:
// lines do not change, and receipts are long.
func (m logList) load() tea.Cmd {
	f, newest := admin.LogFilter{Op: m.op, Limit: logPage}, int64(0)
	if n := len(m.entries); n > 0 && m.older {
		f.Before = m.entries[n-1].ID
	} else if n > 0 {
		newest = m.entries[0].ID
	}
	return ask(func(ctx context.Context) (p logMsg, err error) {
		if newest != 0 {
			last, err := m.svc.Log(ctx, admin.LogFilter{Op: f.Op, Limit: 1})
			if err != nil || len(last) > 0 && last[0].ID == newest {
				return logMsg{same: err == nil}, err
			}
		}
		p.entries, p.more, err = admin.LogPage(ctx, m.svc, f)
		return p, err
	}, func(p logMsg, err error) tea.Msg { return logMsg{f.Op, f.Before, p.entries, p.more, p.same, err} })
}

func (m logList) update(msg tea.Msg) (_ screen, cmd tea.Cmd) {
	m.pane = m.hear(msg)
	switch msg := msg.(type) {
	case logMsg:
		if msg.err != nil || msg.op != m.op {
			m.older = m.older && msg.op != m.op
			return m, nil
		}
		if msg.same {
			return m, nil
		}
		return m.take(msg).rows(), nil
	case tea.KeyMsg:
		if m.open == nil {
			return m.key(msg)
		}
	}
	m.pane, cmd = m.pass(msg)
	return m, cmd
}

// take takes a part of the log: older lines go behind those that are held, the
// newest before them, unless lines between them are missing.
func (m logList) take(msg logMsg) logList {
	m.loaded = true
	switch {
	case msg.before != 0:
		m.older = false
		if len(m.entries) == 0 || m.entries[len(m.entries)-1].ID != msg.before {
			return m // of a list that is not shown any more
		}
		m.entries = append(slices.Clip(m.entries), msg.entries...)
		m.end = !msg.more
	default:
		kept, meets := []admin.LogEntry{}, false
		if n := len(msg.entries); n > 0 {
			if at := slices.IndexFunc(m.entries, func(e admin.LogEntry) bool { return e.ID == msg.entries[n-1].ID }); at >= 0 {
				kept, meets = m.entries[at+1:], true
			}
		}
		m.end = m.end && meets || !msg.more
		m.entries = append(slices.Clip(msg.entries), kept...)
	}
	m = m.bound()
	for _, e := range m.entries {
		if at, ok := slices.BinarySearch(m.ops, e.Op); !ok {
			m.ops = slices.Insert(slices.Clone(m.ops), at, e.Op)
		}
	}
	return m
}

// bound lets go of the oldest lines where they are more than is held.
func (m logList) bound() logList {
	n, size := 0, 0
	for n < min(len(m.entries), logMost) && size <= logBytes {
		size += len(m.entries[n].Receipt)
		n++
	}
	if n < len(m.entries) {
		m.entries, m.end = m.entries[:n], false
	}
	m.full = n == logMost || size > logBytes
	return m
}

// rows finds what the filter lets through. The cells are made when they are drawn.
func (m logList) rows() logList {
	m.shown = nil
	var rows []tableRow
	q := parseLogQuery(m.filter.inForce(), m.now)
	want := newPattern(q.text)
	for i, e := range m.entries {
		if q.includes(e.At) && (len(want) == 0 || want.matches(m.row(e).cells...) || want.in(string(e.Receipt))) {
			m.shown = append(m.shown, i)
			rows = append(rows, tableRow{id: strconv.FormatInt(e.ID, 10)})
		}
	}
	m.table = m.table.setRows(rows)
	m.table.more = !m.end
	return m
}

func (m logList) key(msg tea.KeyMsg) (screen, tea.Cmd) {
	if m.filter.open {
		var changed bool
		if m.filter, changed = m.filter.key(msg); changed {
			m = m.rows()
		}
		return m, nil
	}
	m.table, _ = m.table.move(msg, m.page())
	switch e, ok := m.current(); {
	case m.table.wantsMore(msg) && !m.end && !m.full:
		m.older = true
		return m, reload
	case key.Matches(msg, keys.Filter):
		m.filter = m.filter.start()
	case key.Matches(msg, keys.Op):
		return m.withOp(nextAfter(m.op, append([]string{""}, m.ops...)...)), reload
	case key.Matches(msg, keys.Open) && ok:
		m.open = newLogEntry(m.pane, e)
	case key.Matches(msg, keys.Copy) && ok:
		return m, copyText(entryJSON(e))
	}
	return m, nil
}

// withOp discards the loaded entries and switches to one kind, or to all kinds for "".
func (m logList) withOp(op string) logList {
	m.op, m.entries, m.loaded, m.end, m.full, m.older = op, nil, false, false, false, false
	return m.rows()
}

func (m logList) current() (admin.LogEntry, bool) {
	if i := m.table.index(); i >= 0 && i < len(m.shown) {
		return m.entries[m.shown[i]], true
	}
	return admin.LogEntry{}, false
}

func entryJSON(e admin.LogEntry) string { return strings.Join(prettyJSON(e.Receipt), "\n") }

// newLogEntry shows one log entry in full.
func newLogEntry(p pane, e admin.LogEntry) screen {
	_, about := summary(e.Receipt)
	text := append([]string{fmt.Sprintf("%s  %s  entry %d", stamp(e.At), e.Op, e.ID), cut(about, maxTyped), ""}, prettyJSON(e.Receipt)...)
	return newDetailScreen(p, detailSpec[admin.LogEntry]{
		title: fmt.Sprint("entry ", e.ID), initial: &e, actions: []rowAction[admin.LogEntry]{copyAction(entryJSON)},
		lines:  func(_ detailScreen[admin.LogEntry], w, _ int) []string { return wrapLines(text, w) },
		footer: func(m detailScreen[admin.LogEntry]) []key.Binding { return m.actionKeys(moving()...) },
	})
}

func (m logList) title() string { return m.titled("Log") }

func (m logList) typing() bool { return m.filter.open }

func (m logList) back() (_ screen, closed bool) {
	if m.pane, closed = m.leave(); !closed {
		m.filter, closed = m.filter.back()
	}
	if !closed && m.op != "" {
		return m.withOp(""), true
	}
	return m.rows(), closed
}

func (m logList) bindings() []key.Binding {
	if m.filter.open {
		return filtering()
	}
	if m.open != nil {
		return m.open.bindings()
	}
	return append([]key.Binding{keys.Open, keys.Filter, keys.Op, keys.Copy}, moving()...)
}

func (m logList) view(w, h int) string {
	if h < 3 {
		return block(nil, w, h)
	}
	if m.open != nil {
		return m.open.view(w, h)
	}
	lines := append([]string{m.look.faint(cut(m.says(), w))}, nonEmpty(m.filter.view(m.look, w))...)
	none := m.filter.nothing(m.loaded, "the log is empty")
	switch {
	case m.loaded && m.filter.inForce() != "" && !m.end:
		none = "nothing found yet: press G to search older entries"
	case m.op != "":
		none = m.filter.nothing(m.loaded, "no entries of kind "+m.op)
	}
	t := m.table
	t.columns = m.columns(w)
	t.rows = slices.Clone(t.rows)
	top, end, _ := t.seen(h - len(lines))
	for i := top; i < end; i++ {
		e := m.entries[m.shown[i]]
		t.rows[i] = m.row(e)
		if w < wideLog {
			t.rows[i].cells[1] = e.At.UTC().Format(shortStamp)
		}
	}
	return strings.Join(lines, "\n") + "\n" + t.view(w, h-len(lines), none)
}

// Below wideLog columns, times have no year, which leaves more for the summary.
const (
	wideLog    = 100
	shortStamp = "01-02 15:04:05"
)

func (m logList) columns(w int) []column {
	at, kind := len("2006-01-02 15:04:05Z"), len("KIND")
	if w < wideLog {
		at = len(shortStamp)
	}
	for _, op := range m.ops {
		kind = min(18, max(kind, len(op)))
	}
	return []column{
		{title: "ID", width: 8, right: true, drop: 2},
		{title: "TIME (UTC)", width: at},
		{title: "KIND", width: kind},
		{title: "BY", width: 12, drop: 1, name: true},
		{title: "SUMMARY"},
	}
}

func (m logList) says() string {
	if m.filter.open {
		return logFilterHint
	}
	if err := parseLogQuery(m.filter.inForce(), m.now).err; err != nil {
		return err.Error()
	}
	kind := "all kinds"
	if m.op != "" {
		kind = "only " + m.op + " (esc: all)"
	}
	s := "newest first · " + kind
	if m.full && !m.end { // before the rest: it may be cut
		s = "newest first · older: agentmbx relay log · " + kind
	}
	if n := len(m.entries); n > 0 {
		s += fmt.Sprintf(" · %s loaded, back to %s", display.Count(n), stamp(m.entries[n-1].At))
	}
	return s
}

func (m logList) row(e admin.LogEntry) tableRow {
	by, text := summary(e.Receipt)
	return tableRow{id: strconv.FormatInt(e.ID, 10), cells: []string{strconv.FormatInt(e.ID, 10), stamp(e.At), e.Op, by, text}}
}

// prettyJSON is a document in lines, its numbers and order as they came.
func prettyJSON(raw json.RawMessage) []string {
	var b bytes.Buffer
	if err := json.Indent(&b, raw, "", "  "); err != nil {
		return []string{string(raw)}
	}
	return strings.Split(b.String(), "\n")
}
