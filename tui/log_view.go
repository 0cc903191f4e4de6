package tui

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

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
	case m.query.scope.Op != "":
		emptyText = m.filter.emptyText(m.loaded, "no entries of kind "+m.query.scope.Op)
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
	if err := m.query.err; err != nil {
		return err.Error()
	}
	kind := "all kinds"
	if m.query.scope.Op != "" {
		kind = "only " + m.query.scope.Op + " (esc: all)"
	}
	s := "newest first · " + kind
	if m.atLimit && !m.reachedOldest { // put the hint early, because the line may be truncated
		s = m.withContextFlag("newest first · older: agentmbx relay log") + " · " + kind
	}
	if n := len(m.entries); n > 0 {
		s += fmt.Sprintf(" · %s loaded, back to %s", display.Count(n), formatTime(m.entries[n-1].At))
	}
	return s
}

func (m logScreen) tableRow(e admin.LogEntry) widget.Row {
	by, text := e.Summary()
	return widget.Row{ID: strconv.FormatInt(e.ID, 10), Alarm: e.Op == "crash" || e.Op == "condition-begin",
		Cells: []string{strconv.FormatInt(e.ID, 10), formatTime(e.At), e.Op, by, text}}
}

// prettyJSON returns raw as indented lines, preserving its numbers and key order.
func prettyJSON(raw json.RawMessage) []string {
	var b bytes.Buffer
	if err := json.Indent(&b, raw, "", "  "); err != nil {
		return []string{string(raw)}
	}
	return strings.Split(b.String(), "\n")
}
