package tui

import (
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// overviewLinks lists the alarms, the deepest queues and the longest-waiting queues.
func overviewLinks(m detailScreen[admin.Overview]) (links []link) {
	for _, text := range m.value.Problems {
		if c, ok := findByID(m.value.Conditions, text, func(c admin.Condition) string { return c.Text }); ok {
			links = append(links, link{conditionID(c), m.openSubject(c)})
		} else { // an older relay reports no conditions
			links = append(links, link{text, sendMsg(describeCondition(admin.Condition{Cause: text}))})
		}
	}
	for i, queues := range [][]admin.Queue{m.value.Deepest, m.value.Longest} {
		for _, q := range queues {
			links = append(links, link{fmt.Sprint(i, queueID(q)), sendMsg(openMsg{open: func(p pane, _ string) screen { return newItems(p, q) }})})
		}
	}
	return links
}

const maxAlarmLines = 4

// drawAlarms draws the relay's problems in at most n lines. It wraps them instead of
// truncating them, because they contain commands to run.
func (m overview) drawAlarms(w, n int) (lines []string) {
	if len(m.data.Problems) == 0 {
		switch {
		case m.staleReason != "":
			return []string{m.theme.Warn(widget.Truncate("? alarm status unknown: "+m.staleReason, w))}
		case m.data.Rejected.Count > 0 && m.now.Sub(m.data.Rejected.LastAt) < 10*time.Minute:
			return []string{m.theme.Warn(widget.Truncate("! pushes are being rejected: see :rejections", w))}
		}
		return []string{m.theme.Good(widget.Truncate("✓ no alarms", w))}
	}
	for first := 0; ; first++ { // scroll to the selected alarm
		if lines, end := m.drawAlarmsFrom(first, w, n); m.selected < end || m.selected >= len(m.data.Problems) {
			return lines
		}
	}
}

// drawAlarmsFrom draws the problems from first up to end, and counts the others.
func (m overview) drawAlarmsFrom(first, w, n int) (lines []string, end int) {
	problems := m.data.Problems
	for end = first; end < len(problems); end++ {
		free := n - len(lines)
		if first > 0 || end < len(problems)-1 {
			free-- // reserve a line for "N more"
		}
		if free < 1 {
			break
		}
		prefix := " ! "
		if end == m.selected {
			prefix = "▸! "
		}
		for _, line := range widget.HangingIndent(prefix, widget.Wrap(m.withContextFlag(problems[end]), w-3, min(maxAlarmLines, free))) {
			lines = append(lines, m.theme.Alarm(widget.Truncate(line, w)))
		}
	}
	if hidden := len(problems) - (end - first); hidden > 0 {
		lines = append(lines, m.theme.Alarm(widget.Truncate(fmt.Sprintf(" ! %d more: see :conditions", hidden), w)))
	}
	return lines, end
}

// queueTables draws the deepest and the longest-waiting queues side by side in h lines.
func (m overview) queueTables(w, h int) []string {
	left := (w - 2) / 2
	right := w - 2 - left
	selected := m.selected - len(m.data.Problems)
	deep := m.queueTable("DEEPEST QUEUES", m.data.Deepest, 2, selected)
	long := m.queueTable("LONGEST WAITING", m.data.Longest, 1, selected-len(m.data.Deepest))
	a := strings.Split(deep.View(left, h, "nothing is queued"), "\n")
	b := strings.Split(long.View(right, h, "nothing is queued"), "\n")
	lines := make([]string, h)
	for i := range lines {
		lines[i] = a[i] + strings.Repeat(" ", max(0, left-widget.Width(a[i]))) + "  " + b[i]
	}
	return lines
}

// queueTable lists queues. optional is the index of the column to drop in a narrow window.
func (m overview) queueTable(title string, list []admin.Queue, optional, selected int) widget.Table {
	t := widget.Table{Theme: m.theme, NoFooter: true, MinFlexWidth: len(title), Columns: []widget.Column{
		{Title: title, IsName: true}, {Title: "ITEMS", Width: 7, AlignRight: true}, {Title: "OLDEST", Width: 7, AlignRight: true}}}
	t.Columns[optional].Drop = 1
	for _, q := range list {
		t.Rows = append(t.Rows, widget.Row{ID: q.Target.Key.String(), Cells: []string{hostName(q.Target), display.Count(q.Items), formatAge(m.now, q.Oldest)}, Alarm: !q.Live})
	}
	if selected >= 0 && selected < len(list) {
		t.Selected = t.Rows[selected].ID
	}
	return t
}
