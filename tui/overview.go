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
)

// overview draws the first tab: the alarms, the relay's state and the largest queues.
type overview struct {
	pane
	v admin.Overview
}

func newOverview(p pane) screen {
	copier := copyAction(func(v admin.Overview) string { return v.Fingerprint })
	copier.applies = func(v admin.Overview) bool { return v.Fingerprint != "" }
	return newDetailScreen(p, detailSpec[admin.Overview]{
		title: "Overview", initial: &admin.Overview{}, actions: []rowAction[admin.Overview]{copier},
		fetch: func(ctx context.Context, _ string) (admin.Overview, error) { return p.svc.Overview(ctx) },
		lines: func(m detailScreen[admin.Overview], w, h int) []string {
			if !m.loaded {
				return []string{"", "  loading …"}
			}
			return overview{m.pane, m.value}.lines(w, h)
		},
		footer: func(detailScreen[admin.Overview]) []key.Binding { return []key.Binding{keys.Copy, keys.Up, keys.Down} },
	})
}

// lines fills a window of w×h cells. In a low window the lines scroll.
func (m overview) lines(w, h int) []string {
	var known []string
	for _, f := range m.facts(w) {
		for _, l := range wrapDrawn(f.text, w-overviewLabel, overviewRows) {
			known, f.label = append(known, m.look.faint(fit(f.label, overviewLabel))+l), ""
		}
	}
	lines := append(m.alarms(w, max(alarmLines+1, h-3-len(known))), known...)
	lines = append(lines, "")
	rest := h - len(lines)
	n := max(1, len(m.v.Deepest), len(m.v.Longest))
	if rest >= 2 {
		n = min(n, rest-1)
	}
	lines = append(lines, m.queueTables(w, n+1)...)
	if rest = h - len(lines) - 1; rest >= 4 {
		lines = append(lines, "")
		lines = append(lines, strings.Split(m.jobTable(w, min(rest, len(m.v.Jobs)+1)), "\n")...)
	}
	return lines
}

// The width of a label, and the most lines that its text takes.
const (
	overviewLabel = 10
	overviewRows  = 2
)

// alarmLines is how many lines one alarm takes at most.
const alarmLines = 4

// alarms are what is wrong, whole as far as n lines hold them: they tell commands
// to run.
func (m overview) alarms(w, n int) (lines []string) {
	if len(m.v.Problems) == 0 {
		switch {
		case m.stale != "":
			return []string{m.look.warn(cut("? alarm status unknown: "+m.stale, w))}
		case m.v.Rejected.Count > 0 && m.now.Sub(m.v.Rejected.LastAt) < 10*time.Minute:
			return []string{m.look.warn(cut("! pushes are being rejected: see :rejections", w))}
		}
		return []string{m.look.good(cut("✓ no alarms", w))}
	}
	for i, p := range m.v.Problems {
		left, free := len(m.v.Problems)-i, n-len(lines)
		if left > 1 {
			free-- // a line for the rest
		}
		if free < 1 {
			return append(lines, m.look.alarm(cut(fmt.Sprintf("! %d more: run agentmbx relay status", left), w)))
		}
		for j, r := range wrap(p, w-2, min(alarmLines, free)) {
			lines = append(lines, m.look.alarm(cut([]string{"! ", "  "}[min(j, 1)]+r, w)))
		}
	}
	return lines
}

func (m overview) facts(w int) []fact {
	v, free := m.v, overviewRows*(w-overviewLabel)
	line := func(label, text string) fact { return fact{label: label, text: cut(text, free)} }
	refused := ", " + counted(v.Refused, "refused push")
	if v.Refused == 0 && v.Rejected.Count > 0 { // it counts only malformed pushes, and would mislead
		refused = ""
	}
	process := fmt.Sprintf("%s, up %s", v.Version, age(m.now, v.StartedAt))
	polls := ", " + counted(v.LongPolls, "long poll")
	traffic := []fact{
		{label: "accepted", text: m.activity(v.Activity.Accepted, v.Activity.TotalAccepted, w-overviewLabel)},
		{label: "pulled", text: m.activity(v.Activity.Pulled, v.Activity.TotalPulled, w-overviewLabel)},
	}
	if v.Backend == admin.BackendPostgreSQL { // the values above describe only the process that responded
		process, polls = v.Version+" on PostgreSQL", ""
		traffic = []fact{line("replicas", v.ReplicaSummary()+": see :replicas"), line("traffic", "see :stats")}
	}
	list := slices.Concat([]fact{
		line("relay", process+", heartbeat "+ago(m.now, v.Heartbeat)),
		line("epoch", v.Epoch),
		line("key", v.Fingerprint),
		line("hosts", waitingHosts(v.Pending)+display.Count(v.Totals.Enrolments)+" enrolled"+polls),
		line("mail", fmt.Sprintf("%s, %s; quarantine: %s held%s", counted(v.Totals.Items, "item"), size(v.Totals.Bytes), display.Count(v.Totals.Held), refused)),
	}, traffic, []fact{
		{label: "backup", text: m.backup(free)},
		{label: "drill", text: m.drill(free)},
		{label: "disk", text: m.disk(free)},
	})
	if r := v.Rejected; r.Count > 0 {
		list = append(list, line("rejected", fmt.Sprintf("%s, the last %s: see :rejections", counted(r.Count, "item"), ago(m.now, r.LastAt))))
	}
	if v.Issuer != nil {
		list = append(list, fact{label: "issuer", text: m.issuer(free)})
	}
	if text := m.alerts(free); text != "" {
		list = append(list, fact{label: "alerts", text: text})
	}
	if text := m.evidence(free); text != "" {
		list = append(list, fact{label: "evidence", text: text})
	}
	return append(list, line("jobs", m.jobLine()))
}

// issuer says how the keys of the accounts issuer stand.
func (m overview) issuer(w int) string {
	st := m.v.Issuer
	keys := "no keys yet"
	if !st.FetchedAt.IsZero() {
		keys = fmt.Sprintf("%s, fetched %s", counted(len(st.Keys), "key"), ago(m.now, st.FetchedAt))
	}
	switch {
	case !st.Usable:
		return m.look.alarm(cut(fmt.Sprintf("! new hosts are refused: %s, from %s", keys, st.Issuer), w))
	case st.Trouble != "":
		return m.look.warn(cut(fmt.Sprintf("%s, last fetch failed, from %s", keys, st.Issuer), w))
	}
	return cut(fmt.Sprintf("%s, from %s", keys, st.Issuer), w)
}

// alerts says how many of them need a person, and since when, and how many are on
// their way; "" when none is either.
func (m overview) alerts(w int) string {
	n := m.v.Deliveries
	sent := some(n[store.DeliveryPending]+n[store.DeliverySending], "to be sent")
	if m.v.Waiting == nil {
		return cut(sent, w)
	}
	wait := joinNonEmpty(", ", some(n[store.DeliveryReview], "unconfirmed"), some(n[store.DeliveryFailed], "failed"))
	wait = fmt.Sprintf("! %s, waiting %s: see Quarantine (4)", wait, age(m.now, m.v.Waiting.EndedAt))
	return m.look.alarm(cut(joinNonEmpty("; ", wait, sent), w))
}

// evidence says how many events need a person, and how many are on their way; "" when
// none is either.
func (m overview) evidence(w int) string {
	if m.v.Evidence == nil {
		return ""
	}
	n := m.v.Evidence.ByState
	due := some(n[evidence.Pending]+n[evidence.InFlight]+n[evidence.Failed], "to be projected")
	if n[evidence.Poison] == 0 {
		return cut(due, w)
	}
	wait := fmt.Sprintf("! %s cannot be projected: see Quarantine (4)", counted(n[evidence.Poison], "event"))
	return m.look.alarm(cut(joinNonEmpty("; ", wait, due), w))
}

// some is how many there are of something, "" for none.
func some(n int64, what string) string {
	if n == 0 {
		return ""
	}
	return display.Count(n) + " " + what
}

// activity draws a sparkline and what it adds up to.
func (m overview) activity(slots []int64, total int64, w int) string {
	lately := int64(0)
	for _, n := range slots {
		lately += n
	}
	const cells = relay.ActivitySlots / 2 // two slots a column
	const minutes = relay.ActivitySlots * relay.ActivitySlot / time.Minute
	said := fmt.Sprintf("  %s in %dm, %s since start", display.Count(lately), minutes, display.Count(total))
	n := max(0, min(cells, w-width(said))) // a narrow window shows only the latest slots
	return m.look.spark(spark(paired(slots), n)) + cut(said, w-n)
}

// paired adds up values two by two, from the last one on.
func paired(values []int64) (sums []int64) {
	if len(values)%2 == 1 {
		values = append([]int64{0}, values...)
	}
	for i := 0; i < len(values); i += 2 {
		sums = append(sums, values[i]+values[i+1])
	}
	return sums
}

func (m overview) backup(w int) string {
	b := m.v.Backup
	if b == nil {
		return m.look.warn(cut("none verified yet"+m.next(admin.JobBackup), w))
	}
	where := "verified"
	if o := m.v.Offsite; o != nil && o.Backup != nil && o.Backup.Receipt.SHA256 == b.Receipt.SHA256 {
		where = "off-site"
	} else if o != nil {
		where = "local only"
	}
	return cut(fmt.Sprintf("%s, %s, %s%s", where, ago(m.now, b.Receipt.At), size(b.Receipt.Bytes), m.next(admin.JobBackup)), w)
}

func (m overview) drill(w int) string {
	d := m.v.Drill
	switch {
	case d == nil:
		return m.look.warn(cut("never run"+m.next(admin.JobDrill), w))
	case !d.Passed:
		return m.look.alarm(cut(fmt.Sprintf("! %s: %s%s", ago(m.now, d.At), d.Verdict(), m.next(admin.JobDrill)), w))
	case d.Source == drill.FromOffsiteHash:
		return m.look.warn(cut(fmt.Sprintf("only the hash was checked, %s%s", ago(m.now, d.At), m.next(admin.JobDrill)), w))
	}
	return cut(fmt.Sprintf("passed, %s, restored in %s%s", ago(m.now, d.At), drill.Span(d.RTO), m.next(admin.JobDrill)), w)
}

// next says when a job runs next.
func (m overview) next(job string) string {
	j := m.v.Job(job)
	switch {
	case j == nil:
		return ""
	case j.Running != nil:
		return "; running"
	case j.Next.IsZero():
		return ""
	}
	return "; next " + ago(m.now, j.Next)
}

func (m overview) disk(w int) string {
	s := m.v.Store
	text := fmt.Sprintf("%s free; %s of data, %s of write-ahead log", size(s.Free), size(s.Data), size(s.Log))
	if m.v.Backend == admin.BackendPostgreSQL {
		text = size(s.Data) + " of data; free space is unknown"
	}
	if s.Low {
		return m.look.alarm(cut("! nearly full: "+text, w))
	}
	return cut(text, w)
}

// jobLine says which job runs next and which ran last, and what runs now.
func (m overview) jobLine() string {
	var next, last *jobs.State
	var on []string
	for i := range m.v.Jobs {
		j := &m.v.Jobs[i]
		if j.Running != nil {
			on = append(on, j.Name)
		}
		if !j.Next.IsZero() && (next == nil || j.Next.Before(next.Next)) {
			next = j
		}
		if j.Last != nil && (last == nil || j.Last.FinishedAt.After(last.Last.FinishedAt)) {
			last = j
		}
	}
	var parts []string
	if next != nil {
		parts = append(parts, fmt.Sprintf("next %s %s", next.Name, ago(m.now, next.Next)))
	}
	if last != nil {
		parts = append(parts, fmt.Sprintf("last %s %s, %s", last.Name, last.Last.Outcome, ago(m.now, last.Last.FinishedAt)))
	}
	if len(on) > 0 {
		parts = append(parts, "running "+strings.Join(on, ", "))
	}
	return strings.Join(parts, "; ")
}

// queueTables draws the deepest queues and those that wait longest side by side,
// h lines high.
func (m overview) queueTables(w, h int) []string {
	left := (w - 2) / 2
	right := w - 2 - left
	deep := m.queueTable("DEEPEST QUEUES", m.v.Deepest, 2)
	long := m.queueTable("LONGEST WAITING", m.v.Longest, 1)
	a := strings.Split(deep.view(left, h, "nothing is queued"), "\n")
	b := strings.Split(long.view(right, h, "nothing is queued"), "\n")
	lines := make([]string, h)
	for i := range lines {
		lines[i] = a[i] + strings.Repeat(" ", max(0, left-width(a[i]))) + "  " + b[i]
	}
	return lines
}

// queueTable lists queues. A narrow window omits the column with the index optional.
func (m overview) queueTable(title string, list []admin.Queue, optional int) table {
	t := table{look: m.look, plain: true, flex: len(title), columns: []column{
		{title: title, name: true}, {title: "ITEMS", width: 7, right: true}, {title: "OLDEST", width: 7, right: true}}}
	t.columns[optional].drop = 1
	var rows []tableRow
	for _, q := range list {
		rows = append(rows, tableRow{id: q.Target.Key.String(), cells: []string{hostName(q.Target), display.Count(q.Items), age(m.now, q.Oldest)}, alarm: !q.Live})
	}
	return t.setRows(rows)
}

// jobTable lists the jobs if the window is high enough.
func (m overview) jobTable(w, h int) string {
	t := table{look: m.look, plain: true, columns: jobColumns}
	var rows []tableRow
	for _, j := range m.v.Jobs {
		rows = append(rows, jobRow(m.pane, j))
	}
	return t.setRows(rows).view(w, h, "no jobs")
}

func outcomeText(o string) string {
	if o == store.OutcomeOK || o == "" {
		return o
	}
	return strings.ToUpper(o)
}
