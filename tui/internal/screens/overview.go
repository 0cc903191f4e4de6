package screens

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

const detailsMode = "details"

// newOverview shows the alarms, the largest queues and the relay's status.
func newOverview() kit.Screen {
	copier := kit.Copy(func(v admin.Overview) string { return v.Fingerprint })
	copier.Key.SetHelp("y", "copy the relay key")
	return kit.NewDetail(kit.DetailSpec[admin.Overview]{
		Title: "Overview", Modes: []string{"summary", detailsMode}, Links: overviewLinks, Actions: []kit.Action[admin.Overview]{copier},
		Fetch: func(ctx context.Context, e kit.Env, _ string) (admin.Overview, error) { return e.Service.Overview(ctx) },
		Lines: func(e kit.Env, d kit.Detail[admin.Overview]) []string {
			_, selected := d.SelectedLink(e)
			return overview{e, d.Value, selected}.drawLines(d.Mode == detailsMode)
		},
	})
}

// overviewLinks lists the alarms, the deepest queues and the longest-waiting queues.
func overviewLinks(e kit.Env, v admin.Overview) (links []kit.Link) {
	for _, text := range v.Problems {
		c, ok := kit.FindByID(v.Conditions, text, func(c admin.Condition) string { return c.Text })
		if !ok { // an older relay reports no conditions
			c = admin.Condition{Subject: text, Cause: text}
		}
		links = append(links, kit.Link{ID: conditionID(c), Open: openSubject(e, c)})
	}
	for i, queues := range queueLists(e, v) {
		for _, q := range queues {
			links = append(links, kit.Link{ID: fmt.Sprint(i, queueID(q)), Open: kit.Effect{Open: openQueue(q)}})
		}
	}
	return links
}

// minTwoTablesWidth leaves enough for long names when two tables share a line.
const minTwoTablesWidth = 110

// queueLists returns the deepest queues and, in a wide window, the longest-waiting ones.
func queueLists(e kit.Env, v admin.Overview) [][]admin.Queue {
	if e.Width < minTwoTablesWidth {
		return [][]admin.Queue{v.Deepest}
	}
	return [][]admin.Queue{v.Deepest, v.Longest}
}

// overview draws the first tab.
type overview struct {
	kit.Env
	data     admin.Overview
	selected int // index in overviewLinks
}

// minQueueRows is how many of the largest queues a short window shows.
const minQueueRows = 2

// drawLines fills the window. In a short one the lines scroll.
func (m overview) drawLines(details bool) []string {
	status := m.statusLines(details)
	parts := [][]string{m.drawAlarms(m.Width, max(m.Height/2, m.Height-len(status)-1-minQueueRows))}
	free := m.Height - len(parts[0]) - len(status)
	if n := max(len(m.data.Deepest), len(m.data.Longest)); n > 0 {
		parts = append(parts, m.queueTables(m.Width, 1+min(n, max(minQueueRows, free-3))))
		free -= len(parts[1])
	}
	parts = append(parts, status)
	if rows := free - len(parts) - 1; rows >= 3 && len(m.data.Jobs) > 0 {
		table := widget.Table{Theme: m.Theme, NoFooter: true, Columns: jobColumns, Rows: kit.Map(m.data.Jobs, func(j jobs.State) widget.Row { return jobRow(m.Env, j) })}
		parts = append(parts, strings.Split(table.View(m.Width, 1+min(rows, len(m.data.Jobs)), ""), "\n"))
	}
	lines := parts[0]
	for _, part := range parts[1:] {
		if free > 0 {
			lines, free = append(lines, ""), free-1
		}
		lines = append(lines, part...)
	}
	return lines
}

// statusLines draws what "agentmbx relay admin overview" prints.
func (m overview) statusLines(details bool) []string {
	v, d := m.data, m.Describer()
	facts := slices.Concat(d.Status(v.Status, true), d.Refusals(v))
	if v.Backend == admin.BackendPostgreSQL { // the activity is only that of the process that responded
		facts = append(facts, fact("traffic", "see :stats and :replicas"))
	} else {
		facts = append(facts, fact("accepted", m.activityText(v.Activity.Accepted, v.Activity.TotalAccepted)), fact("pulled", m.activityText(v.Activity.Pulled, v.Activity.TotalPulled)))
	}
	if details {
		facts = append(d.StatusDetails(v.Status, m.StoreDir), facts...)
	}
	return m.DrawFacts(facts)
}

// activityText draws a sparkline followed by its totals.
func (m overview) activityText(slots []int64, total int64) string {
	recent := int64(0)
	for _, n := range slots {
		recent += n
	}
	const cells, labelCells = relay.ActivitySlots / 2, 13 // two slots per column
	const minutes = relay.ActivitySlots * relay.ActivitySlot / time.Minute
	totals := fmt.Sprintf("%s in %dm, %s since start", display.Count(recent), minutes, display.Count(total))
	n := min(cells, m.Width-labelCells-2-len(totals)) // a narrow window shows only the latest slots
	return kit.Join("  ", widget.Sparkline(sumPairs(slots), n), totals)
}

// sumPairs sums adjacent pairs of values. If the count is odd, the first value is unpaired.
func sumPairs(values []int64) (sums []int64) {
	if len(values)%2 == 1 {
		values = append([]int64{0}, values...)
	}
	for i := 0; i < len(values); i += 2 {
		sums = append(sums, values[i]+values[i+1])
	}
	return sums
}

const maxAlarmLines = 4

// drawAlarms draws the relay's problems in at most n lines. It wraps them instead of
// truncating them, because they contain commands to run.
func (m overview) drawAlarms(w, n int) (lines []string) {
	if len(m.data.Problems) == 0 {
		switch {
		case m.StaleReason != "":
			return []string{m.Theme.Warn(widget.Truncate("? alarm status unknown: "+m.StaleReason, w))}
		case m.data.Rejected.Count > 0 && m.Now.Sub(m.data.Rejected.LastAt) < 10*time.Minute:
			return []string{m.Theme.Warn(widget.Truncate("! pushes are being rejected: see :rejections", w))}
		}
		return []string{m.Theme.Good(widget.Truncate("✓ no alarms", w))}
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
		for _, line := range widget.HangingIndent(prefix, widget.Wrap(m.WithContextFlag(problems[end]), w-3, min(maxAlarmLines, free))) {
			lines = append(lines, m.Theme.Alarm(widget.Truncate(line, w)))
		}
	}
	if hidden := len(problems) - (end - first); hidden > 0 {
		lines = append(lines, m.Theme.Alarm(widget.Truncate(fmt.Sprintf(" ! %d more: see :conditions", hidden), w)))
	}
	return lines, end
}

// queueTables draws the tables of queueLists side by side in h lines.
func (m overview) queueTables(w, h int) []string {
	lists, selected := queueLists(m.Env, m.data), m.selected-len(m.data.Problems)
	lines, each := make([]string, h), w/len(lists)
	for i, list := range lists {
		table := m.queueTable([]string{"DEEPEST QUEUES", "LONGEST WAITING"}[i], list, selected)
		for at, line := range strings.Split(table.View(each, h, "nothing is queued"), "\n") {
			lines[at] += strings.Repeat(" ", max(0, i*each-widget.Width(lines[at]))) + line
		}
		selected -= len(list)
	}
	return lines
}

func (m overview) queueTable(title string, list []admin.Queue, selected int) widget.Table {
	t := widget.Table{Theme: m.Theme, NoFooter: true, Columns: []widget.Column{
		{Title: title, IsName: true}, {Title: "ITEMS", AlignRight: true}, {Title: "OLDEST", AlignRight: true}}}
	for _, q := range list {
		t.Rows = append(t.Rows, widget.Row{ID: queueID(q), Cells: []string{hostName(q.Target), display.Count(q.Items), m.Age(q.Oldest)}, Alarm: !q.Live})
	}
	if selected >= 0 && selected < len(list) {
		t.Selected = t.Rows[selected].ID
	}
	return t
}
