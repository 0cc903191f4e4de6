package screens

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	tea "github.com/charmbracelet/bubbletea"
	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

const summaryMode, detailsMode = "summary", "details"

// overviewData is the relay's overview with some history. The overview matters most when the
// relay has a fault, so it is shown even if the history cannot be read.
type overviewData struct {
	admin.Overview
	overviewHistory
	readErr error // why there is only the Status, which a damaged store still has
}

func (c *historyCache) fetchOverview(ctx context.Context, e kit.Env, _ string) (v overviewData, err error) {
	if v.Overview, err = e.Service.Overview(ctx); err != nil {
		return fetchDamagedOverview(ctx, e, err)
	}
	v.overviewHistory = c.load(ctx, e, v.Status)
	return v, nil
}

// OverviewStatus returns the relay's status, if msg is the response to a successful load of the overview.
func OverviewStatus(msg tea.Msg) (admin.Status, bool) {
	v, ok := kit.LoadedValue[overviewData](msg)
	return v.Status, ok
}

// fetchDamagedOverview returns the status alone if a damaged store explains readErr, so that its alarm is shown.
func fetchDamagedOverview(ctx context.Context, e kit.Env, readErr error) (overviewData, error) {
	if e.Role == kit.Snapshot {
		return overviewData{}, readErr
	}
	st, err := e.Service.Status(ctx)
	if err != nil || !isStoreDamaged(st) {
		return overviewData{}, readErr
	}
	return overviewData{Overview: admin.Overview{Status: st}, readErr: readErr}, nil
}

// newOverview shows what needs the operator, whether mail is moving, and whether the relay could
// be recovered. Its details are what "agentmbx relay status --details" prints.
func newOverview() kit.Screen {
	copier := kit.Copy(func(v overviewData) string { return v.Fingerprint })
	copier.Key.SetHelp("y", "copy the relay key")
	return kit.NewDetail(kit.DetailSpec[overviewData]{
		Title: "Overview", Modes: []string{summaryMode, detailsMode}, Fetch: new(historyCache).fetchOverview, Actions: []kit.Action[overviewData]{copier},
		Unframed: func(mode string) bool { return mode == summaryMode },
		Links: func(e kit.Env, d kit.Detail[overviewData]) []kit.Link {
			if d.Mode == detailsMode {
				return nil
			}
			return overview{Env: e, data: d.Value}.links()
		},
		Lines: func(e kit.Env, d kit.Detail[overviewData]) []string {
			_, selected := d.SelectedLink(e)
			m := overview{e, d.Value, selected}
			switch {
			case e.Role == kit.Snapshot:
				return m.snapshotLines()
			case d.Mode == detailsMode:
				return e.DrawFacts(m.facts(true))
			case d.Value.readErr != nil:
				return m.drawOnlyNeeds()
			}
			return m.drawPanels()
		},
	})
}

// overview draws the first tab.
type overview struct {
	kit.Env
	data     overviewData
	selected int // index in links
}

// links lists what needs the operator, and then the queues and the hosts.
func (m overview) links() (links []kit.Link) {
	for _, n := range m.needs() {
		links = append(links, n.Link)
	}
	for _, q := range m.data.Deepest {
		links = append(links, kit.Link{ID: "queue " + queueID(q), Open: kit.Effect{Open: openQueue(q)}})
	}
	for _, h := range m.data.Away {
		links = append(links, kit.Link{ID: "host " + h.Key.String(), Open: openHost(m.Env, h.Key)})
	}
	return links
}

// From this size, there is space for higher charts, and for the hosts beside the queues.
const (
	wideOverview = 130
	highOverview = 30
)

// minTableHeight is that of a panel with a heading and two rows.
const minTableHeight = widget.PanelLines + 3

// drawPanels fills the window. Only in one below the usual size do the lines scroll.
func (m overview) drawPanels() []string {
	left, middle := m.leftWidth(), widget.PanelLines+4
	if m.Height >= highOverview {
		middle = widget.PanelLines + 8
	}
	lines := m.drawNeeds(m.Height - middle - minTableHeight)
	lines = append(lines, widget.Beside(m.drawMail(left, middle), m.drawRecovery(m.Width-left, middle))...)
	rest := max(minTableHeight, m.Height-len(lines))
	queues, hosts := m.listHeights()
	lists := max(minTableHeight, queues, hosts)
	if m.Width < wideOverview {
		lists = queues + hosts
	}
	active := m.jobTable(slices.DeleteFunc(slices.Clone(m.data.Jobs), func(j jobs.State) bool { return j.Last == nil && j.Running == nil }))
	if rest-lists < minTableHeight || len(active.Rows) == 0 {
		return append(lines, m.drawLists(rest)...)
	}
	lists = max(lists, rest-widget.PanelLines-1-len(active.Rows))
	return slices.Concat(lines, m.drawLists(lists), m.drawTable(m.Panel("Jobs"), active, m.Width, rest-lists, ""))
}

// drawOnlyNeeds replaces the other panels, whose figures are missing, with the reason.
func (m overview) drawOnlyNeeds() []string {
	lines, panel := m.drawNeeds(m.Height-minTableHeight), m.Panel("Mail and queues")
	text := widget.WrapLines([]string{"Cannot load: " + m.data.readErr.Error()}, m.Inside().Width)
	return append(lines, panel.Draw(panel.Padded(text), m.Width, m.Height-len(lines))...)
}

// leftWidth returns the width of the left one of two panels.
func (m overview) leftWidth() int {
	if m.Width < wideOverview {
		return m.Width / 2
	}
	return m.Width * 11 / 20
}

// listHeights returns the heights at which the panels of queues and of hosts show all their rows.
func (m overview) listHeights() (queues, hosts int) {
	return widget.PanelLines + 1 + len(m.data.Deepest), widget.PanelLines + 1 + len(m.data.Away)
}

// drawLists draws the longest queues and the hosts. A narrow window has one above the other, so
// that names stay whole, unless the needs leave too few lines for that.
func (m overview) drawLists(h int) []string {
	selected := m.selected - len(m.needs())
	drawQueues := func(w, h int) []string {
		return m.drawTable(m.Panel("Longest queues"), m.queueTable(selected), w, h, "nothing is queued")
	}
	selectedHost := selected - len(m.data.Deepest)
	queues, hosts := m.listHeights()
	if m.Width >= wideOverview || h < min(queues, minTableHeight)+min(hosts, minTableHeight) {
		return widget.Beside(drawQueues(m.leftWidth(), h), m.drawHosts(selectedHost, m.Width-m.leftWidth(), h))
	}
	spare := max(0, h-queues-hosts)
	hosts = min(hosts+spare/2, max(h/2, h-queues))
	return append(drawQueues(m.Width, h-hosts), m.drawHosts(selectedHost, m.Width, hosts)...)
}

func (m overview) drawTable(p widget.Panel, t widget.Table, w, h int, empty string) []string {
	p.Position = t.Position(h - widget.PanelLines)
	return p.Draw(t.Lines(w, h-widget.PanelLines, empty), w, h)
}

func (m overview) queueTable(selected int) widget.Table {
	return m.linkTable(queueColumns, kit.Map(m.data.Deepest, func(q admin.Queue) widget.Row { return queueRow(m.Env, q) }), selected)
}

// linkTable returns a table in which the row at an index is selected, if there is such a row.
func (m overview) linkTable(columns []widget.Column, rows []widget.Row, selected int) widget.Table {
	for i := range rows {
		rows[i].ID = strconv.Itoa(i)
	}
	return widget.Table{Theme: m.Theme, Columns: columns, Rows: rows, Selected: strconv.Itoa(selected)}
}

func (m overview) jobTable(list []jobs.State) widget.Table {
	return widget.Table{Theme: m.Theme, Columns: jobColumns, Rows: kit.Map(list, func(j jobs.State) widget.Row { return jobRow(m.Env, j) })}
}

// facts returns what "agentmbx relay admin overview" prints, without the tables.
func (m overview) facts(details bool) describe.Facts {
	v, d := m.data.Overview, m.Describer()
	facts := kit.Map(v.Problems, func(text string) describe.Fact { return alarmIf(true, "PROBLEM", text) })
	if m.data.readErr != nil {
		return append(facts, alarmIf(true, "cannot load", m.data.readErr.Error()))
	}
	facts = slices.Concat(facts, d.Status(v.Status, true), d.Refusals(v))
	if v.Backend == admin.BackendPostgreSQL { // the totals are only those of the process that responded
		facts = append(facts, fact("traffic", "see :stats and :replicas"))
	} else {
		facts = append(facts, fact("accepted", activityText(v.Activity.Accepted, v.Activity.TotalAccepted)), fact("pulled", activityText(v.Activity.Pulled, v.Activity.TotalPulled)))
	}
	if details {
		facts = append(facts, d.StatusDetails(v.Status, m.StoreDir)...)
	}
	return facts
}

func activityText(slots []int64, total int64) string {
	return fmt.Sprintf("%s in %s, %s since start", humanize.Comma(sum(slots)), display.Duration(relay.ActivitySlots*relay.ActivitySlot), humanize.Comma(total))
}

// snapshotLines draws the overview for a file or a script, which has no key for the details.
func (m overview) snapshotLines() (lines []string) {
	if len(m.data.Problems) == 0 {
		lines = []string{"✓ no alarms"}
	}
	lines = append(lines, m.DrawFacts(m.facts(false))...)
	add := func(title string, t widget.Table) {
		if len(t.Rows) > 0 {
			lines = slices.Concat(lines, []string{"", title}, t.Lines(m.Width, 1+len(t.Rows), ""))
		}
	}
	add("Longest queues", m.queueTable(-1))
	add("Offline hosts", m.awayTable(-1))
	add("Jobs", m.jobTable(m.data.Jobs))
	return lines
}
