package tui

import (
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/screens"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// headerLine shows the relay's name and health, and as much of the age of the displayed data,
// its version and its addresses as fits.
func (m app) headerLine() string {
	label := m.relayLabel()
	name, end := widget.Sanitise(label), strings.Join(m.statusBadges(), " · ")
	if at := m.tabs[m.current].loadedAt; !at.IsZero() {
		if longer := end + m.theme.Faint(" · updated "+m.env().Ago(at)); widget.Width(name+longer)+4 <= m.w || m.isSlowed() {
			end = longer
		}
	}
	free := m.w - widget.Width(end) - 4
	left := m.theme.Strong(widget.Shorten(name, nil, free))
	for _, more := range []string{m.status.Version, m.publicName(), m.options.Where} {
		if text := "  " + widget.Sanitise(more); more != "" && more != label && widget.Width(left+text) <= free {
			left += m.theme.Faint(text)
		}
	}
	return widget.TruncateStyled(" "+widget.FitStyled(left, free)+"  "+end, m.w)
}

// tabStyle is one way to draw the tab line.
type tabStyle struct {
	gap         int   // cells between two titles; the current tab's brackets take one on each side
	maxCount    int64 // a larger count is shown as this with a "+"; 0 hides the counts
	shortTitles bool
}

// tabStyles are tried in order, until the line fits.
var tabStyles = []tabStyle{{3, 999, false}, {2, 999, false}, {2, 9, false}, {2, 0, false}, {1, 0, false}, {2, 0, true}, {1, 0, true}}

var shortTabTitles = []string{"Over", "Queues", "Hosts", "Quar", "Backups", "Jobs", "Log"}

// tabLine lists the tabs with the current one in brackets. A screen that has no tab follows them,
// in the space that they leave.
func (m app) tabLine() (line string) {
	const maxReserved = 15 // a longer name is cut rather than the tabs
	head, name, reserved := m.trail()[0], "", 0
	if head.named {
		name, _, _ = strings.Cut(head.Title(), " › ")
		reserved = min(maxReserved, widget.Width(widget.Sanitise(name))+2)
	}
	for _, style := range tabStyles {
		if line = m.drawTabs(style, !head.named); widget.Width(line)+reserved <= m.w {
			break
		}
	}
	if head.named {
		line += m.theme.Selected("[" + widget.Truncate(name, m.w-widget.Width(line)-2) + "]")
	}
	return widget.TruncateStyled(line, m.w)
}

// drawTabs draws the numbered tabs, each with the number of things that wait there.
func (m app) drawTabs(style tabStyle, markBase bool) string {
	line, counts := " ", screens.TabCounts(m.status)
	for i, title := range kit.Map(m.tabs[:len(tabNames())], tab.Title) {
		count := ""
		switch n := counts[title]; {
		case n == 0 || style.maxCount == 0:
		case n > style.maxCount:
			count = fmt.Sprintf(" (%d+)", style.maxCount)
		default:
			count = fmt.Sprintf(" (%d)", n)
		}
		if style.shortTitles {
			title = shortTabTitles[i]
		}
		if i > 0 {
			line += strings.Repeat(" ", style.gap-1)
		}
		if number := fmt.Sprint(i + 1); markBase && i == m.baseTab {
			line = strings.TrimSuffix(line, " ") + m.theme.Selected("["+number+" "+title+count+"]")
		} else {
			line += m.theme.Key(number) + " " + title + m.theme.Warn(count) + " "
		}
	}
	return line
}
