package screens

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// hostsView is the operator's choice of which enrolled hosts to list, and in what order.
type hostsView struct {
	state    string
	order    int // index in hostOrders
	reversed bool
	idleDays int // lists only hosts that have not been seen for this long; 0 is no filter
}

var hostColumns = []widget.Column{
	{Title: "HOST", IsName: true},
	{Title: "STATE", Tone: stateTone},
	{Title: "ITEMS", AlignRight: true, Drop: 1},
	{Title: "LAST SEEN", AlignRight: true},
	{Title: "FINGERPRINT", Drop: 2},
	{Title: "ACCOUNT", Drop: 3, IsName: true},
	{Title: "ORG", Drop: 6, IsName: true},
	{Title: "BYTES", AlignRight: true, Drop: 4},
	{Title: "ENROLLED", AlignRight: true, Drop: 5},
}

// hostOrders are the sort orders that s cycles through. The first is the admin API's.
var hostOrders = []struct {
	caption, column string
	compare         func(a, b admin.Enrolment) int
}{
	{"name", "HOST", byHostName},
	{"last seen, longest ago first", "LAST SEEN", func(a, b admin.Enrolment) int { return a.LastSeen.Compare(b.LastSeen) }},
	{"queued items, most first", "ITEMS", func(a, b admin.Enrolment) int { return cmp.Compare(b.Items, a.Items) }},
	{"enrolment, newest first", "ENROLLED", func(a, b admin.Enrolment) int { return b.EnrolledAt.Compare(a.EnrolledAt) }},
	{"state", "STATE", func(a, b admin.Enrolment) int { return cmp.Compare(describe.HostState(a), describe.HostState(b)) }},
	{"account", "ACCOUNT", func(a, b admin.Enrolment) int { return cmp.Compare(a.Account, b.Account) }},
}

func byHostName(a, b admin.Enrolment) int {
	return cmp.Compare(strings.ToLower(a.Name), strings.ToLower(b.Name))
}

func hostID(e admin.Enrolment) string { return e.Key.String() }

// newHosts lists the enrolled hosts. Enter opens one, and d opens the deny list.
func newHosts() kit.Screen { return kit.NewList(hostsView{state: admin.StateAll}.spec(kit.Env{}), "") }

func (v hostsView) spec(kit.Env) kit.ListSpec[admin.Enrolment] {
	nextState, nextOrder, reversed, nextIdle := v, v, v, v
	nextState.state = kit.NextAfter(v.state, admin.StateAll, admin.StateLive, admin.StateRevoked, admin.StateBlocked)
	nextOrder.order, nextOrder.reversed = (v.order+1)%len(hostOrders), false
	reversed.reversed = !v.reversed
	nextIdle.idleDays = kit.NextAfter(v.idleDays, 0, 7, 30, 90, 365)
	caption, empty := v.captionTexts()
	forget := kit.Action[admin.Enrolment]{Key: widget.Bind("forget", "f"), Many: true, Rare: v.idleDays == 0,
		Dialog: func(e kit.Env, hosts []admin.Enrolment) kit.Dialog { return forgetDialog(e, hosts, v.idleSince(e.Now)) }}
	denials := opens[admin.Enrolment](widget.Bind("deny list", "d"), func() kit.Screen { return newDenials("") })
	denials.Rare = true
	return kit.ListSpec[admin.Enrolment]{
		Title: "Hosts", Caption: caption, Empty: empty, Columns: v.tableColumns(), Order: v.compareFunc(),
		Summary: waitingHosts, ID: hostID, Row: hostRow, Open: func(h admin.Enrolment) kit.Screen { return newHost(h, "") }, SearchesTerms: true,
		Fetch: func(e kit.Env, q kit.Query) kit.Fetch[admin.Enrolment] {
			return fetchHosts(e.Service, admin.EnrolmentFilter{State: v.state, NotSeenSince: v.idleSince(e.Now)}, q)
		},
		Actions: slices.Concat([]kit.Action[admin.Enrolment]{forget}, hostActions(""), []kit.Action[admin.Enrolment]{denials}),
		Views: []kit.View[admin.Enrolment]{
			{Key: keySort, Spec: nextOrder.spec},
			{Key: keyState, Spec: nextState.spec},
			{Key: widget.Bind("reverse order", "S"), Spec: reversed.spec},
			{Key: widget.Bind("not seen for", "n"), Spec: nextIdle.spec, ClearMarks: true},
		},
	}
}

// waitingHosts explains the count on the tab, because those hosts are not enrolled and so not listed.
func waitingHosts(_ context.Context, e kit.Env) (describe.Facts, error) {
	if e.Status.Pending == 0 {
		return nil, nil
	}
	return describe.Facts{{Value: pendingText(e.Status.Pending) + ": press w", Severity: health.Warning}}, nil
}

func (v hostsView) idleSince(now time.Time) time.Time {
	if v.idleDays == 0 {
		return time.Time{}
	}
	return now.UTC().AddDate(0, 0, -v.idleDays)
}

func (v hostsView) captionTexts() (caption, empty string) {
	caption = v.state + " hosts by " + hostOrders[v.order].caption
	if v.reversed {
		caption += " (reversed)"
	}
	switch {
	case v.idleDays != 0:
		return fmt.Sprintf("not seen for %dd: %s", v.idleDays, caption), fmt.Sprintf("no matching host has been idle for %s", display.Plural(v.idleDays, "day"))
	case v.state == admin.StateAll:
		return caption, "no hosts are enrolled yet; :invites makes a link for one"
	}
	return caption, "no host is " + v.state
}

// compareFunc returns the sort order, or nil if the admin API already lists the hosts in
// it. The API lists hosts by name, but blocked hosts by the time of the block.
func (v hostsView) compareFunc() func(a, b admin.Enrolment) int {
	if v.order == 0 && !v.reversed && v.state != admin.StateBlocked {
		return nil
	}
	return func(a, b admin.Enrolment) int {
		if v.reversed {
			a, b = b, a
		}
		return cmp.Or(hostOrders[v.order].compare(a, b), byHostName(a, b))
	}
}

// tableColumns keeps the sort column visible in a narrow window, at the cost of LAST SEEN.
func (v hostsView) tableColumns() []widget.Column {
	columns := slices.Clone(hostColumns)
	titled := func(title string) *widget.Column {
		return &columns[slices.IndexFunc(columns, func(c widget.Column) bool { return c.Title == title })]
	}
	if c := titled(hostOrders[v.order].column); c.Drop > 0 {
		c.Drop, titled("LAST SEEN").Drop = 0, 1
	}
	return columns
}

// fetchHosts lists the hosts that match f and the terms of q.
func fetchHosts(svc admin.API, f admin.EnrolmentFilter, q kit.Query) kit.Fetch[admin.Enrolment] {
	return refine(func(ctx context.Context, p admin.Paging) (admin.Page[admin.Enrolment], error) {
		f.Paging, f.Text = p, q.Search()
		return workflow.ListHosts(ctx, svc, f)
	}, q, func(h admin.Enrolment) []string {
		return []string{h.Name, h.Fingerprint, h.Key.String(), h.Account, h.Org, h.ClientID}
	})
}

func hostRow(e kit.Env, h admin.Enrolment) widget.Row {
	state, size := describe.HostState(h), ""
	if h.Items > 0 {
		size = display.Size(h.Bytes)
	}
	return widget.Row{Faint: state == admin.StateRevoked, Alarm: state == admin.StateBlocked,
		Cells: []string{hostName(h.Host), state, countIfAny(h.Items), e.Ago(h.LastSeen), h.Fingerprint, h.Account, h.Org, size, e.Ago(h.EnrolledAt)}}
}
