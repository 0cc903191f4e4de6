package tui

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/charmbracelet/bubbles/key"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// overview draws the first tab: the alarms, the relay's state and the largest queues.
type overview struct {
	pane
	data     admin.Overview
	selected int // index in overviewLinks
}

func newOverview(p pane) screen {
	copier := copyAction(func(v admin.Overview) string { return v.Fingerprint })
	copier.applies = func(v admin.Overview) bool { return v.Fingerprint != "" }
	return newDetailScreen(p, detailSpec[admin.Overview]{
		title: "Overview", links: overviewLinks, initial: &admin.Overview{}, actions: []rowAction[admin.Overview]{copier},
		fetch: func(ctx context.Context, _ string) (admin.Overview, error) { return p.svc.Overview(ctx) },
		lines: func(m detailScreen[admin.Overview], w, h int) []string {
			if !m.loaded {
				return []string{"", "  loading …"}
			}
			_, selected := m.selectedLink()
			return overview{m.pane, m.value, selected}.drawLines(w, h)
		},
		footer: func(detailScreen[admin.Overview]) []key.Binding {
			return []key.Binding{keys.Open, keys.Copy, widget.KeyUp, widget.KeyDown}
		},
	})
}

// drawLines fills a window of w×h cells. In a short window the lines scroll.
func (m overview) drawLines(w, h int) []string {
	var known []string
	for _, f := range m.statusRows(w) {
		for _, l := range widget.WrapStyled(f.text, w-overviewLabelWidth, maxOverviewLines) {
			known, f.label = append(known, m.theme.Faint(widget.Fit(f.label, overviewLabelWidth))+l), ""
		}
	}
	lines := append(m.drawAlarms(w, max(maxAlarmLines+1, h-3-len(known))), known...)
	lines = append(lines, "")
	rest := h - len(lines)
	n := max(1, len(m.data.Deepest), len(m.data.Longest))
	if rest >= 2 {
		n = min(n, rest-1)
	}
	lines = append(lines, m.queueTables(w, n+1)...)
	if rest = h - len(lines) - 1; rest >= 4 {
		lines = append(lines, "")
		lines = append(lines, strings.Split(m.jobTable(w, min(rest, len(m.data.Jobs)+1)), "\n")...)
	}
	return lines
}

// The width of a label, and the most lines that its text takes.
const (
	overviewLabelWidth = 10
	maxOverviewLines   = 2
)

func (m overview) statusRows(w int) []detailRow {
	v, free := m.data, maxOverviewLines*(w-overviewLabelWidth)
	line := func(label, text string) detailRow { return detailRow{label: label, text: widget.Truncate(text, free)} }
	refused := ", " + countOf(v.Refused, "refused push")
	if v.Refused == 0 && v.Rejected.Count > 0 { // "0 refused" would mislead while pushes are being rejected
		refused = ""
	}
	process := fmt.Sprintf("%s, up %s", v.Version, formatAge(m.now, v.StartedAt))
	polls := ", " + countOf(v.LongPolls, "long poll")
	traffic := []detailRow{
		{label: "accepted", text: m.activityText(v.Activity.Accepted, v.Activity.TotalAccepted, w-overviewLabelWidth)},
		{label: "pulled", text: m.activityText(v.Activity.Pulled, v.Activity.TotalPulled, w-overviewLabelWidth)},
	}
	if v.Backend == admin.BackendPostgreSQL { // the values above describe only the process that responded
		process, polls = v.Version+" on PostgreSQL", ""
		traffic = []detailRow{line("replicas", v.ReplicaSummary()+": see :replicas"), line("traffic", "see :stats")}
	}
	list := slices.Concat([]detailRow{
		line("relay", process+", heartbeat "+formatAgo(m.now, v.Heartbeat)),
		line("epoch", v.Epoch),
		line("key", v.Fingerprint),
		line("hosts", pendingHostsText(v.Pending)+display.Count(v.Totals.Enrolments)+" enrolled"+polls),
		line("mail", fmt.Sprintf("%s, %s; quarantine: %s held%s", countOf(v.Totals.Items, "item"), formatSize(v.Totals.Bytes), display.Count(v.Totals.Held), refused)),
	}, traffic, []detailRow{
		{label: "backup", text: m.backupText(free)},
		{label: "drill", text: m.drillText(free)},
		{label: "disk", text: m.diskText(free)},
	})
	if r := v.Rejected; r.Count > 0 {
		list = append(list, line("rejected", fmt.Sprintf("%s, the last %s: see :rejections", countOf(r.Count, "item"), formatAgo(m.now, r.LastAt))))
	}
	if v.Issuer != nil {
		list = append(list, detailRow{label: "issuer", text: m.issuerText(free)})
	}
	if text := m.alertsText(free); text != "" {
		list = append(list, detailRow{label: "alerts", text: text})
	}
	if text := m.evidenceText(free); text != "" {
		list = append(list, detailRow{label: "evidence", text: text})
	}
	return append(list, line("jobs", m.jobLine()))
}

// issuerText describes the state of the accounts issuer's keys.
func (m overview) issuerText(w int) string {
	st := m.data.Issuer
	keys := "no keys yet"
	if !st.FetchedAt.IsZero() {
		keys = fmt.Sprintf("%s, fetched %s", countOf(len(st.Keys), "key"), formatAgo(m.now, st.FetchedAt))
	}
	switch {
	case !st.Usable:
		return m.theme.Alarm(widget.Truncate(fmt.Sprintf("! new hosts are refused: %s, from %s", keys, st.Issuer), w))
	case st.Trouble != "":
		return m.theme.Warn(widget.Truncate(fmt.Sprintf("%s, last fetch failed, from %s", keys, st.Issuer), w))
	}
	return widget.Truncate(fmt.Sprintf("%s, from %s", keys, st.Issuer), w)
}

// alertsText counts the alerts that are waiting for the operator or have yet to be sent. It
// returns "" if there are none.
func (m overview) alertsText(w int) string {
	n := m.data.Deliveries
	sent := countIfAny(n[store.DeliveryPending]+n[store.DeliverySending], "to be sent")
	if m.data.Waiting == nil {
		return widget.Truncate(sent, w)
	}
	wait := joinNonEmpty(", ", countIfAny(n[store.DeliveryReview], "unconfirmed"), countIfAny(n[store.DeliveryFailed], "failed"))
	wait = fmt.Sprintf("! %s, waiting %s: see Quarantine (4)", wait, formatAge(m.now, m.data.Waiting.EndedAt))
	return m.theme.Alarm(widget.Truncate(joinNonEmpty("; ", wait, sent), w))
}

// evidenceText counts the events that are waiting for the operator or have yet to be
// projected. It returns "" if there are none.
func (m overview) evidenceText(w int) string {
	if m.data.Evidence == nil {
		return ""
	}
	n := m.data.Evidence.ByState
	due := countIfAny(n[evidence.Pending]+n[evidence.InFlight]+n[evidence.Failed], "to be projected")
	if n[evidence.Poison] == 0 {
		return widget.Truncate(due, w)
	}
	wait := fmt.Sprintf("! %s cannot be projected: see Quarantine (4)", countOf(n[evidence.Poison], "event"))
	return m.theme.Alarm(widget.Truncate(joinNonEmpty("; ", wait, due), w))
}

// countIfAny formats n followed by what, or returns "" if n is zero.
func countIfAny(n int64, what string) string {
	if n == 0 {
		return ""
	}
	return display.Count(n) + " " + what
}

// activityText draws a sparkline followed by its totals.
func (m overview) activityText(slots []int64, total int64, w int) string {
	recent := int64(0)
	for _, n := range slots {
		recent += n
	}
	const cells = relay.ActivitySlots / 2 // two slots per column
	const minutes = relay.ActivitySlots * relay.ActivitySlot / time.Minute
	label := fmt.Sprintf("  %s in %dm, %s since start", display.Count(recent), minutes, display.Count(total))
	n := max(0, min(cells, w-widget.Width(label))) // a narrow window shows only the latest slots
	return m.theme.Chart(widget.Sparkline(sumPairs(slots), n)) + widget.Truncate(label, w-n)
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

func (m overview) backupText(w int) string {
	b := m.data.Backup
	if b == nil {
		return m.theme.Warn(widget.Truncate("none verified yet"+m.nextRunText(admin.JobBackup), w))
	}
	where := "verified"
	if o := m.data.Offsite; o != nil && o.Backup != nil && o.Backup.Receipt.SHA256 == b.Receipt.SHA256 {
		where = "off-site"
	} else if o != nil {
		where = "local only"
	}
	return widget.Truncate(fmt.Sprintf("%s, %s, %s%s", where, formatAgo(m.now, b.Receipt.At), formatSize(b.Receipt.Bytes), m.nextRunText(admin.JobBackup)), w)
}

func (m overview) drillText(w int) string {
	d := m.data.Drill
	switch {
	case d == nil:
		return m.theme.Warn(widget.Truncate("never run"+m.nextRunText(admin.JobDrill), w))
	case !d.Passed:
		return m.theme.Alarm(widget.Truncate(fmt.Sprintf("! %s: %s%s", formatAgo(m.now, d.At), d.Verdict(), m.nextRunText(admin.JobDrill)), w))
	case d.Source == drill.FromOffsiteHash:
		return m.theme.Warn(widget.Truncate(fmt.Sprintf("only the hash was checked, %s%s", formatAgo(m.now, d.At), m.nextRunText(admin.JobDrill)), w))
	}
	return widget.Truncate(fmt.Sprintf("passed, %s, restored in %s%s", formatAgo(m.now, d.At), drill.FormatSeconds(d.RTO), m.nextRunText(admin.JobDrill)), w)
}

func (m overview) nextRunText(job string) string {
	j := m.data.Job(job)
	switch {
	case j == nil:
		return ""
	case j.Running != nil:
		return "; running"
	case j.Next.IsZero():
		return ""
	}
	return "; next " + formatAgo(m.now, j.Next)
}

func (m overview) diskText(w int) string {
	s := m.data.Store
	text := fmt.Sprintf("%s free; %s of data, %s of write-ahead log", formatSize(s.Free), formatSize(s.Data), formatSize(s.Log))
	if m.data.Backend == admin.BackendPostgreSQL {
		text = formatSize(s.Data) + " of data; free space is unknown"
	}
	if s.Low {
		return m.theme.Alarm(widget.Truncate("! nearly full: "+text, w))
	}
	return widget.Truncate(text, w)
}

// jobLine names the next job, the last job and any running jobs.
func (m overview) jobLine() string {
	var next, last *jobs.State
	var on []string
	for i := range m.data.Jobs {
		j := &m.data.Jobs[i]
		if j.Running != nil {
			on = append(on, j.Name)
		}
		if !j.Next.IsZero() {
			if next == nil || j.Next.Before(next.Next) {
				next = j
			}
		}
		if j.Last != nil {
			if last == nil || j.Last.FinishedAt.After(last.Last.FinishedAt) {
				last = j
			}
		}
	}
	var parts []string
	if next != nil {
		parts = append(parts, fmt.Sprintf("next %s %s", next.Name, formatAgo(m.now, next.Next)))
	}
	if last != nil {
		parts = append(parts, fmt.Sprintf("last %s %s, %s", last.Name, last.Last.Outcome, formatAgo(m.now, last.Last.FinishedAt)))
	}
	if len(on) > 0 {
		parts = append(parts, "running "+strings.Join(on, ", "))
	}
	return strings.Join(parts, "; ")
}

// jobTable lists the jobs if the window is high enough.
func (m overview) jobTable(w, h int) string {
	t := widget.Table{Theme: m.theme, NoFooter: true, Columns: jobColumns}
	for _, j := range m.data.Jobs {
		t.Rows = append(t.Rows, jobRow(m.pane, j))
	}
	return t.View(w, h, "no jobs")
}

func outcomeText(o string) string {
	if o == store.OutcomeOK || o == "" {
		return o
	}
	return strings.ToUpper(o)
}
