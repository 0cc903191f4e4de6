package screens

import (
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// need is something that waits for the operator. Its link leads to the next step.
type need struct {
	kit.Link
	text    string
	isAlarm bool // it makes the relay unhealthy
}

// isRejecting reports whether the relay has rejected a push in the last ten minutes.
func (m overview) isRejecting() bool {
	return m.data.Rejected.Count > 0 && m.Now.Sub(m.data.Rejected.LastAt) < 10*time.Minute
}

// needs lists the problems, and then what does not make the relay unhealthy.
func (m overview) needs() (list []need) {
	v := m.data
	add := func(c admin.Condition, isAlarm bool) {
		list = append(list, need{kit.Link{ID: conditionID(c), Open: openSubject(m.Env, c)}, m.Suggest(c.Text), isAlarm})
	}
	for _, text := range v.Problems {
		c, ok := kit.FindByID(v.Conditions, text, func(c admin.Condition) string { return c.Text })
		if !ok { // every problem must show
			c = admin.Condition{Subject: text, Cause: text, Text: text}
		}
		add(c, true)
	}
	if v.Pending > 0 { // its condition begins only at the relay's next check
		add(admin.Condition{ID: health.EnrolmentPending.ID, Text: pendingText(v.Pending)}, false)
	}
	for _, c := range v.Conditions {
		repeatsAlarm := c.ID == health.AlertsToReview.ID && slices.ContainsFunc(v.Conditions, func(c admin.Condition) bool { return c.ID == health.AlertsUnresolved.ID })
		if c.Severity == health.Notice && c.ID != health.EnrolmentPending.ID && !repeatsAlarm {
			add(c, false)
		}
	}
	if m.isRejecting() {
		list = append(list, need{Link: kit.Link{ID: "rejections", Open: kit.Effect{Jump: "rejections"}}, text: "pushes are being rejected, the last " + m.Ago(v.Rejected.LastAt)})
	}
	return list
}

func pendingText(n int) string {
	return display.PluralOf(n, "host waits", "hosts wait") + " for approval"
}

// maxNeedLines limits the lines of one need.
const maxNeedLines = 4

// drawNeeds draws the panel of needs, in at most h lines unless h is below the minimum.
func (m overview) drawNeeds(h int) []string {
	needs, panel := m.needs(), m.Panel("Needs you")
	var lines []string
	switch {
	case len(m.data.Problems) > 0:
		panel.Tone = widget.Alarm
	case m.StaleReason != "":
		lines = []string{m.Theme.Warn("  ? alarm status unknown: " + m.StaleReason)}
	case m.isRejecting():
		panel.Tone = widget.Warn
	case len(needs) > 0:
		panel.Caption, panel.Tone = "no alarms", widget.Warn
	default:
		lines = []string{m.Theme.Good("  ✓ no alarms")}
	}
	if m.selected < len(needs) {
		panel.Position = "enter opens the next step"
	}
	const unwatched = "nobody is notified of alarms: set MBX_ALERTS" // not a need, because it would always have the cursor
	switch s := m.data.Setup; {
	case s == nil, s.Rehearsal, len(s.AlertChannels) > 0:
	case len(needs) > 0:
		panel.Note = unwatched
	default:
		lines = append(lines, m.Theme.Warn("  • "+widget.Truncate(unwatched, m.Width-widget.PanelCells-3)))
	}
	shown, hidden := m.fitNeeds(needs, max(1, h-widget.PanelLines-len(lines)))
	if lines = append(lines, shown...); hidden > 0 {
		panel.Note = fmt.Sprintf("%d more (j/k)", hidden)
	}
	return panel.Draw(lines, m.Width, len(lines)+widget.PanelLines)
}

// fitNeeds draws needs in at most h lines. Their texts contain commands to run, so the selected one
// is wrapped, and the others are too as far as there is space. If that is not enough, the list scrolls.
func (m overview) fitNeeds(needs []need, h int) (lines []string, hidden int) {
	wrap := func(n need, lines int) []string {
		return widget.Wrap(n.text, m.Width-widget.PanelCells-3, min(maxNeedLines, lines))
	}
	spare := h // the lines beyond one for each need
	if m.selected < len(needs) {
		spare -= max(0, len(wrap(needs[m.selected], h))-1)
	}
	shown := min(len(needs), spare)
	top := widget.KeepVisible(0, min(m.selected, len(needs)-1), len(needs), shown)
	spare -= shown
	for i := top; i < top+shown; i++ {
		text := wrap(needs[i], h)
		if i != m.selected {
			text = wrap(needs[i], 1+spare)
			spare -= max(0, len(text)-1)
		}
		lines = append(lines, m.drawNeed(needs[i], text, i == m.selected)...)
	}
	return lines, len(needs) - shown
}

func (m overview) drawNeed(n need, text []string, selected bool) (lines []string) {
	cursor, mark, tone := " ", "•", widget.Warn
	if n.isAlarm {
		mark, tone = "!", widget.Alarm
	}
	if selected {
		cursor, tone = "▸", widget.Selected
	}
	for _, l := range widget.HangingIndent(cursor+" "+mark+" ", text) {
		lines = append(lines, m.Theme.Paint(tone, widget.FitStyled(l, m.Width-2)))
	}
	return lines
}
