package tui

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// enrolmentsView is the operator's choice of which enrolled hosts to list, and in what order.
type enrolmentsView struct {
	state    string
	order    int // index in enrolmentOrders
	reversed bool
	idleDays int // lists only hosts that have not been seen for this long; 0 is no filter
}

var enrolmentColumns = []widget.Column{
	{Title: "HOST", IsName: true},
	{Title: "FINGERPRINT", Width: 19},
	{Title: "ACCOUNT", Width: 16, Drop: 4, IsName: true},
	{Title: "ORG", Width: 14, Drop: 6, IsName: true},
	{Title: "STATE", Width: 7},
	{Title: "QUEUED", Width: 7, AlignRight: true, Drop: 2},
	{Title: "SIZE", Width: 10, AlignRight: true, Drop: 5},
	{Title: "SENDERS", Width: 7, AlignRight: true, Drop: 3},
	{Title: "LAST SEEN", Width: 11, AlignRight: true},
	{Title: "ENROLLED", Width: 11, AlignRight: true, Drop: 7},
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

func hostID(e admin.Enrolment) string { return e.Key.String() }

// newEnrolments lists the enrolled hosts. Enter opens one, and d opens the deny list.
func newEnrolments(p pane) screen {
	return newListScreen(p, enrolmentsView{state: admin.StateAll}.listSpec(p))
}

func (v enrolmentsView) listSpec(pane) listSpec[admin.Enrolment] {
	nextState, nextOrder, reversed, nextIdle := v, v, v, v
	nextState.state = nextAfter(v.state, admin.StateAll, admin.StateLive, admin.StateRevoked, admin.StateBlocked)
	nextOrder.order, nextOrder.reversed = (v.order+1)%len(enrolmentOrders), false
	reversed.reversed = !v.reversed
	nextIdle.idleDays = nextAfter(v.idleDays, 0, 7, 30, 90, 365)
	caption, empty := v.captionTexts()
	return listSpec[admin.Enrolment]{
		title: "Hosts", caption: caption, empty: empty, columns: v.tableColumns(), order: v.compareFunc(),
		id: hostID, row: enrolmentRow, open: newHost, footer: v.footerKeys,
		search: func(m listScreen[admin.Enrolment]) fetchFunc[admin.Enrolment] {
			return enrolmentsMatching(m.svc, v.state, m.filterText(), v.idleSince(m.now))
		},
		actions: []rowAction[admin.Enrolment]{
			{key: keys.Forget, many: true, dialog: func(p pane, hosts []admin.Enrolment) dialog { return forgetDialog(p, hosts, v.idleSince(p.now)) }},
			copyAction(hostID),
		},
		views: []listView[admin.Enrolment]{
			{key: keys.State, spec: nextState.listSpec},
			{key: keys.Sort, spec: nextOrder.listSpec},
			{key: keys.Reverse, spec: reversed.listSpec},
			{key: keys.NotSeen, spec: nextIdle.listSpec, clearMarks: true},
		},
		onKey: func(m listScreen[admin.Enrolment], msg tea.KeyMsg) (pane, tea.Cmd) {
			switch hosts := m.list.chosenRows(); {
			case key.Matches(msg, keys.Denials):
				return m.openChild(newListScreen(m.pane, denialsSpec(false)))
			case len(hosts) > 0:
				return m.handleHostKey(msg, hosts...)
			}
			return m.pane, nil
		},
	}
}

func (v enrolmentsView) idleSince(now time.Time) time.Time {
	if v.idleDays == 0 {
		return time.Time{}
	}
	return now.UTC().AddDate(0, 0, -v.idleDays)
}

func (v enrolmentsView) captionTexts() (caption, empty string) {
	caption = v.state + " hosts by " + enrolmentOrders[v.order].caption
	if v.reversed {
		caption += " (reversed)"
	}
	switch {
	case v.idleDays != 0:
		return fmt.Sprintf("not seen for %dd: %s", v.idleDays, caption), fmt.Sprintf("no matching host has been idle for %d days", v.idleDays)
	case v.state == admin.StateAll:
		return caption, "no hosts are enrolled yet"
	}
	return caption, "no host is " + v.state
}

// compareFunc returns the sort order, or nil if the admin API already lists the hosts in
// it. The API lists hosts by name, but blocked hosts by the time of the block.
func (v enrolmentsView) compareFunc() func(a, b admin.Enrolment) int {
	if v.order == 0 && !v.reversed && v.state != admin.StateBlocked {
		return nil
	}
	return func(a, b admin.Enrolment) int {
		if v.reversed {
			a, b = b, a
		}
		return cmp.Or(enrolmentOrders[v.order].compare(a, b), byHostName(a, b))
	}
}

// tableColumns keeps the sort column visible in a narrow window, at the cost of LAST SEEN.
func (v enrolmentsView) tableColumns() []widget.Column {
	columns := slices.Clone(enrolmentColumns)
	titled := func(title string) *widget.Column {
		return &columns[slices.IndexFunc(columns, func(c widget.Column) bool { return c.Title == title })]
	}
	if c := titled(enrolmentOrders[v.order].column); c.Drop > 0 {
		c.Drop, titled("LAST SEEN").Drop = 0, 1
	}
	return columns
}

func (v enrolmentsView) footerKeys(m listScreen[admin.Enrolment]) []key.Binding {
	actions := append(m.disableAllIfReadOnly(keys.Block, keys.Unblock, keys.Revoke), keys.Sort, keys.Filter)
	cleanup := []key.Binding{keys.NotSeen, m.disableIfReadOnly(keys.Forget)}
	if v.idleDays != 0 { // the footer shows only the first keys
		actions, cleanup = cleanup, actions
	}
	return slices.Concat([]key.Binding{keys.Open, m.disableIfReadOnly(keys.Mark)}, actions, cleanup, []key.Binding{m.disableIfReadOnly(keys.RevokeStolen), keys.Reverse, keys.Denials, keys.State, keys.Copy})
}

// enrolmentsMatching lists the enrolments in a state that match a filter text.
func enrolmentsMatching(svc admin.API, state, text string, notSeenSince time.Time) fetchFunc[admin.Enrolment] {
	return searchHosts(text, func(ctx context.Context, text string, p admin.Paging) (admin.Page[admin.Enrolment], error) {
		return svc.Enrolments(ctx, admin.EnrolmentFilter{Paging: p, Text: text, State: state, NotSeenSince: notSeenSince})
	}, func(e admin.Enrolment) []string { return []string{e.Name, e.Fingerprint, e.Account, e.Org, e.ClientID} })
}

// handleHostKey handles the keys that change one or more hosts. Hosts to which the action
// does not apply are left out.
func (p pane) handleHostKey(msg tea.KeyMsg, hosts ...admin.Enrolment) (pane, tea.Cmd) {
	confirm := func(newDialog func(pane, []admin.Enrolment) dialog, skip func(admin.Enrolment) bool, skipped string) (pane, tea.Cmd) {
		list := slices.DeleteFunc(slices.Clone(hosts), skip)
		if len(list) == 0 {
			return p, statusCmd(oneOrMany(hosts, hostName(hosts[0].Host)+" is ", "the marked hosts are ")+skipped, nil)
		}
		g := newDialog(p, list)
		if n := len(hosts) - len(list); n > 0 {
			g.lines = append(g.lines, "Skipped: "+countOf(n, "marked host")+" ("+skipped+").")
		}
		return p.openDialog(g)
	}
	switch {
	case key.Matches(msg, keys.Revoke):
		return confirm(revokeDialog, admin.Enrolment.IsRevoked, "already revoked")
	case key.Matches(msg, keys.RevokeStolen):
		return p.openDialog(revokeStolenDialog(p, hosts))
	case key.Matches(msg, keys.Block):
		return p.openDialog(blockDialog(p, hosts))
	case key.Matches(msg, keys.Unblock) && hosts[0].AccountBlocked && hosts[0].Denial == nil && len(hosts) == 1:
		return p, statusCmd("the host's account is blocked: unblock it in :accounts", nil)
	case key.Matches(msg, keys.Unblock):
		return confirm(unblockHostsDialog, func(e admin.Enrolment) bool { return e.Denial == nil }, "not blocked")
	}
	return p, nil
}

func enrolmentRow(now time.Time, e admin.Enrolment) widget.Row {
	senders := "any"
	if e.Senders != nil {
		senders = display.Count(*e.Senders)
	}
	return widget.Row{Faint: !e.RevokedAt.IsZero(), Alarm: hostState(e) == "blocked", Cells: []string{hostName(e.Host), e.Fingerprint, e.Account, e.Org, hostState(e),
		display.Count(e.Items), formatSize(e.Bytes), senders, formatAgo(now, e.LastSeen), formatAgo(now, e.EnrolledAt)}}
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
