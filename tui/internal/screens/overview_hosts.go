package screens

import (
	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

var awayColumns = []widget.Column{
	{Title: "HOST", IsName: true},
	{Title: "WATCH", Drop: 2},
	{Title: "ITEMS", AlignRight: true, Drop: 1},
	{Title: "OFFLINE", AlignRight: true},
}

// drawHosts draws the panel that counts the online hosts, and lists the offline ones that matter.
func (m overview) drawHosts(selected, w, h int) []string {
	panel, counts, enrolled := m.Panel("Hosts"), m.data.Hosts, m.data.Totals.Enrolments
	switch {
	case enrolled == 0:
		return m.drawTable(panel, widget.Table{Theme: m.Theme}, w, h, noHostsText)
	case counts == nil:
		return m.drawTable(panel, widget.Table{Theme: m.Theme}, w, h, noPresenceText)
	}
	panel.Title += ", " + humanize.Comma(counts.Online) + " of " + humanize.Comma(enrolled) + " online"
	if counts.Watched > 0 {
		panel.Note = humanize.Comma(int64(counts.Watched)) + " watched"
	}
	if counts.Away > 0 {
		panel.Tone = widget.Warn
		panel.Note += ", " + humanize.Comma(int64(counts.Away)) + " away"
	}
	empty := "no watched host is offline"
	switch {
	case counts.Online >= enrolled:
		empty = "every host is online"
	case counts.Watched == 0 && m.ReadOnly:
		empty = "no host is watched"
	case counts.Watched == 0:
		empty = "no host is watched; press W on one in Hosts (3)"
	}
	return m.drawTable(panel, m.awayTable(selected), w, h, empty)
}

func (m overview) awayTable(selected int) widget.Table {
	return m.linkTable(awayColumns, kit.Map(m.data.Away, func(h admin.AwayHost) widget.Row {
		return widget.Row{Alarm: h.Watch != relay.Watch{}, Cells: []string{hostName(h.Host), describe.Watch(h.Watch), countIfAny(h.Items), m.Age(h.OfflineSince)}}
	}), selected)
}
