package tui

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
)

// enrolments lists the enrolled hosts. Enter opens one, and d opens the deny list.
type enrolments struct {
	listPane[admin.Enrolment]
	state    int // index in enrolmentStates
	order    int // index in enrolmentOrders
	reversed bool
	notSeen  notSeenDays
}

var enrolmentStates = []string{admin.StateAll, admin.StateLive, admin.StateRevoked, admin.StateBlocked}

var enrolmentColumns = []column{
	{title: "HOST", name: true},
	{title: "FINGERPRINT", width: 19},
	{title: "ACCOUNT", width: 16, drop: 4, name: true},
	{title: "ORG", width: 14, drop: 6, name: true},
	{title: "STATE", width: 7},
	{title: "QUEUED", width: 7, right: true, drop: 2},
	{title: "SIZE", width: 10, right: true, drop: 5},
	{title: "SENDERS", width: 7, right: true, drop: 3},
	{title: "LAST SEEN", width: 11, right: true},
	{title: "ENROLLED", width: 11, right: true, drop: 7},
}

// enrolmentOrders are the sort orders that s cycles through. The first is the admin API's.
var enrolmentOrders = []struct {
	caption, column string
	compare         func(a, b admin.Enrolment) int
}{
	{"name", "HOST", byHostName},
	{"last seen, longest ago first", "LAST SEEN", func(a, b admin.Enrolment) int { return a.LastSeen.Compare(b.LastSeen) }},
	{"queued items, most first", "QUEUED", func(a, b admin.Enrolment) int { return cmp.Compare(b.Items, a.Items) }},
	{"enrolment, newest first", "ENROLLED", func(a, b admin.Enrolment) int { return b.EnrolledAt.Compare(a.EnrolledAt) }},
	{"state", "STATE", func(a, b admin.Enrolment) int { return cmp.Compare(hostState(a), hostState(b)) }},
	{"account", "ACCOUNT", func(a, b admin.Enrolment) int { return cmp.Compare(a.Account, b.Account) }},
}

func byHostName(a, b admin.Enrolment) int {
	return cmp.Compare(strings.ToLower(a.Name), strings.ToLower(b.Name))
}

func newEnrolments(d env) screen {
	return enrolments{listPane: newListPane(pane{env: d}, func(e admin.Enrolment) string { return e.Key.String() }, enrolmentColumns...)}
}

// enrolmentsMatching lists the enrolments in a state that match a filter text.
func enrolmentsMatching(svc admin.Service, state, text string, notSeenSince time.Time) fetch[admin.Enrolment] {
	return searching(text, func(ctx context.Context, text string, p admin.Paging) (admin.Page[admin.Enrolment], error) {
		return svc.Enrolments(ctx, admin.EnrolmentFilter{Paging: p, Text: text, State: state, NotSeenSince: notSeenSince})
	}, func(e admin.Enrolment) []string { return []string{e.Name, e.Fingerprint, e.Account, e.Org, e.ClientID} })
}

func (m enrolments) load() tea.Cmd {
	return m.read(enrolmentsMatching(m.svc, enrolmentStates[m.state], m.list.filter.inForce(), m.notSeen.since(m.now)))
}

func (m enrolments) update(msg tea.Msg) (screen, tea.Cmd) {
	switch msg := msg.(type) {
	case blockMsg:
		if m.open == nil {
			return m, msg.act(m.pane)
		}
	case tea.KeyMsg:
		if m.open == nil {
			return m.key(msg)
		}
	}
	var cmd tea.Cmd
	m.listPane, cmd = m.told(msg)
	return m, cmd
}

func (m enrolments) key(msg tea.KeyMsg) (screen, tea.Cmd) {
	p, cmd, handled := m.press(msg)
	if m.listPane = p; handled {
		return m, cmd
	}
	e, ok := m.list.current()
	switch {
	case key.Matches(msg, keys.State):
		m.state = (m.state + 1) % len(enrolmentStates)
		return m.restart()
	case key.Matches(msg, keys.Sort):
		m.order, m.reversed = (m.order+1)%len(enrolmentOrders), false
		return m.restart()
	case key.Matches(msg, keys.Reverse):
		m.reversed = !m.reversed
		return m.restart()
	case key.Matches(msg, notSeenKey):
		m.notSeen, m.list.marks = m.notSeen.next(), nil
		return m.restart()
	case key.Matches(msg, forgetKey) && len(m.list.chosen()) > 0:
		m.pane, cmd = m.ask(m.forgetDialog(m.list.chosen(), m.notSeen.since(m.now)))
	case key.Matches(msg, keys.Denials):
		m.open, cmd = newDenials(m.pane), reload
	case key.Matches(msg, m.off(keys.Mark)):
		m.list, cmd = m.list.toggleMark()
	case key.Matches(msg, keys.Open) && ok:
		m.open, cmd = newHost(m.pane, e), reload
	case key.Matches(msg, keys.Copy) && ok:
		cmd = copyText(e.Key.String())
	case len(m.list.chosen()) > 0:
		m.pane, cmd = m.hostKey(msg, m.list.chosen()...)
	}
	return m, cmd
}

// restart reloads the list in the current order, and keeps the sort column visible.
func (m enrolments) restart() (screen, tea.Cmd) {
	order, reversed := enrolmentOrders[m.order], m.reversed
	m.list.order = nil
	// The admin API lists blocked hosts by the time of the block.
	if m.order != 0 || reversed || enrolmentStates[m.state] == admin.StateBlocked {
		m.list.order = func(a, b admin.Enrolment) int {
			if reversed {
				a, b = b, a
			}
			return cmp.Or(order.compare(a, b), byHostName(a, b))
		}
	}
	columns := slices.Clone(enrolmentColumns)
	titled := func(title string) *column {
		return &columns[slices.IndexFunc(columns, func(c column) bool { return c.title == title })]
	}
	if c := titled(order.column); c.drop > 0 {
		c.drop, titled("LAST SEEN").drop = 0, 1
	}
	m.list.table.columns = columns
	var cmd tea.Cmd
	m.list, cmd = m.list.start()
	return m, cmd
}

// hostKey handles the keys that change one or more hosts. Hosts to which the action
// does not apply are left out.
func (p pane) hostKey(msg tea.KeyMsg, hosts ...admin.Enrolment) (pane, tea.Cmd) {
	confirm := func(d func([]admin.Enrolment) dialog, skip func(admin.Enrolment) bool, skipped string) (pane, tea.Cmd) {
		list := slices.DeleteFunc(slices.Clone(hosts), skip)
		if len(list) == 0 {
			return p, tell(theirs(hosts, hostName(hosts[0].Host)+" is ", "the marked hosts are ")+skipped, nil)
		}
		g := d(list)
		if n := len(hosts) - len(list); n > 0 {
			g.lines = append(g.lines, "Skipped: "+counted(int64(n), "marked host")+" ("+skipped+").")
		}
		return p.ask(g)
	}
	switch {
	case key.Matches(msg, keys.Revoke):
		return confirm(p.revokeDialog, func(e admin.Enrolment) bool { return !e.RevokedAt.IsZero() }, "already revoked")
	case key.Matches(msg, keys.Block):
		return p.ask(p.blockDialog(hosts))
	case key.Matches(msg, keys.Unblock) && hosts[0].AccountBlocked && hosts[0].Denial == nil && len(hosts) == 1:
		return p, tell("the host's account is blocked: unblock it in :accounts", nil)
	case key.Matches(msg, keys.Unblock):
		return confirm(p.unblockHostsDialog, func(e admin.Enrolment) bool { return e.Denial == nil }, "not blocked")
	}
	return p, nil
}

func (m enrolments) back() (screen, bool) {
	var was bool
	m.listPane, was = m.leave()
	return m, was
}

func (m enrolments) title() string { return m.titled("Enrolments") }

func (m enrolments) bindings() []key.Binding {
	if now := m.keysNow(); now != nil {
		return now
	}
	actions := slices.Concat(m.offAll(keys.Block, keys.Unblock, keys.Revoke), []key.Binding{keys.Sort, keys.Filter})
	cleanup := append([]key.Binding{notSeenKey}, m.offAll(forgetKey)...)
	if m.notSeen != 0 { // the footer shows only the first keys
		actions, cleanup = cleanup, actions
	}
	return slices.Concat([]key.Binding{keys.Open}, m.offAll(keys.Mark), actions, cleanup, []key.Binding{keys.Reverse, keys.Denials, keys.State, keys.Copy}, moving())
}

func (m enrolments) view(w, h int) string {
	if m.open != nil {
		return m.open.view(w, h)
	}
	state := enrolmentStates[m.state]
	caption, none := state+" hosts by "+enrolmentOrders[m.order].caption, "no host is "+state
	if m.reversed {
		caption += " (reversed)"
	}
	if state == admin.StateAll {
		none = "no hosts are enrolled yet"
	}
	caption, none = m.notSeen.describe(caption, none)
	return m.draw(m.list.view(w, h, caption, none, m.row), w, h)
}

func (m enrolments) row(e admin.Enrolment) tableRow {
	senders := "any"
	if e.Senders != nil {
		senders = count(int64(*e.Senders))
	}
	return tableRow{faint: !e.RevokedAt.IsZero(), alarm: hostState(e) == "blocked", cells: []string{hostName(e.Host), e.Fingerprint, e.Account, e.Org, hostState(e),
		count(e.Items), size(e.Bytes), senders, ago(m.now, e.LastSeen), ago(m.now, e.EnrolledAt)}}
}

// hostState is a host's state in one word.
func hostState(e admin.Enrolment) string {
	switch {
	case !e.RevokedAt.IsZero():
		return "revoked"
	case e.Denial != nil || e.AccountBlocked:
		return "blocked"
	}
	return "live"
}
