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
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// hostsView is the operator's choice of which enrolled hosts to list, and in what order.
type hostsView struct {
	state    string // a key of hostStates
	order    int    // index in hostOrders
	reversed bool
	idleDays int // lists only hosts that have not been seen for this long; 0 is no filter
}

// Values of hostsView.state, besides the states of the admin API and of presence.
const (
	stateWatched     = "watched"
	stateAway        = "watched and offline"
	stateUnconfirmed = "unconfirmed"
)

var hostStates = map[string]admin.EnrolmentFilter{
	admin.StateAll:     {State: admin.StateAll},
	admin.StateLive:    {State: admin.StateLive},
	admin.StateRevoked: {State: admin.StateRevoked},
	admin.StateBlocked: {State: admin.StateBlocked},
	relay.Online:       {Presence: relay.Online},
	relay.Offline:      {Presence: relay.Offline},
	stateWatched:       {Watched: true},
	stateAway:          {Watched: true, Presence: relay.Offline},
	stateUnconfirmed:   {Unconfirmed: true},
}

var hostColumns = []widget.Column{
	{Title: "HOST", IsName: true, Min: maxHostName},
	{Title: "STATE", Tone: stateTone},
	{Title: "WATCH"},
	{Title: "VERSION", Drop: 1, Min: len(shortOlderVersion), Abridge: shortVersion},
	{Title: "ITEMS", AlignRight: true, Drop: 2},
	{Title: "LAST SEEN", AlignRight: true, Drop: 3},
	{Title: "FINGERPRINT", Drop: 4},
	{Title: "ACCOUNT", Drop: 5, IsName: true},
	{Title: "ORG", Drop: 8, IsName: true},
	{Title: "BYTES", AlignRight: true, Drop: 6},
	{Title: "ENROLLED", AlignRight: true, Drop: 7},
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
	{"state", "STATE", byHostState},
	{"account", "ACCOUNT", func(a, b admin.Enrolment) int { return cmp.Compare(a.Account, b.Account) }},
}

func byHostName(a, b admin.Enrolment) int {
	return cmp.Compare(strings.ToLower(a.Name), strings.ToLower(b.Name))
}

// byHostState puts blocked hosts first, and then those that have been offline for longest.
func byHostState(a, b admin.Enrolment) int {
	return cmp.Or(cmp.Compare(describe.HostState(a), describe.HostState(b)), cmp.Compare(a.State, b.State), a.OfflineSince.Compare(b.OfflineSince))
}

func hostID(e admin.Enrolment) string { return e.Key.String() }

// newHosts lists the enrolled hosts. Enter opens one, and d opens the deny list.
func newHosts() kit.Screen { return kit.NewList(hostsView{state: admin.StateAll}.spec(kit.Env{}), "") }

func (v hostsView) spec(kit.Env) kit.ListSpec[admin.Enrolment] {
	nextOrder, reversed, nextIdle := v, v, v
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
			f := hostStates[v.state]
			f.NotSeenSince = v.idleSince(e.Now)
			return hostFetcher{svc: e.Service, filter: f, findsVersions: reportsPresence(e), anyOrder: v.compareFunc() != nil}.fetch(q)
		},
		Actions: slices.Concat([]kit.Action[admin.Enrolment]{forget}, hostActions(""), []kit.Action[admin.Enrolment]{denials}),
		Views: []kit.View[admin.Enrolment]{
			{Key: keySort, Spec: nextOrder.spec},
			{Key: keyState, Spec: v.nextStateSpec},
			{Key: widget.Bind("reverse order", "S"), Spec: reversed.spec},
			{Key: widget.Bind("not seen for", "n"), Spec: nextIdle.spec, ClearMarks: true},
		},
	}
}

// nextStateSpec skips the filters that the relay would refuse.
func (v hostsView) nextStateSpec(e kit.Env) kit.ListSpec[admin.Enrolment] {
	states := []string{admin.StateAll, admin.StateLive, admin.StateRevoked, admin.StateBlocked}
	if reportsPresence(e) {
		states = slices.Insert(states, 1, relay.Online, relay.Offline, stateWatched)
	}
	v.state = kit.NextAfter(v.state, states...)
	return v.spec(e)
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

const noHostsText = "no hosts are enrolled yet; :invites makes a link for one"

func (v hostsView) captionTexts() (caption, empty string) {
	caption = v.state + " hosts by " + hostOrders[v.order].caption
	if v.reversed {
		caption += " (reversed)"
	}
	switch {
	case v.idleDays != 0:
		return fmt.Sprintf("not seen for %dd: %s", v.idleDays, caption), fmt.Sprintf("no matching host has been idle for %s", display.Plural(v.idleDays, "day"))
	case v.state == admin.StateAll:
		return caption, noHostsText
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
		order := cmp.Or(hostOrders[v.order].compare(a, b), byHostName(a, b))
		if v.reversed {
			order = -order
		}
		return cmp.Or(byRevocation(a, b), order)
	}
}

// tableColumns keeps the columns by which the list is sorted or filtered visible in a narrow window.
func (v hostsView) tableColumns() []widget.Column {
	columns := slices.Clone(hostColumns)
	for i, c := range columns {
		isFiltered := c.Title == "LAST SEEN" && v.idleDays != 0
		if isFiltered || c.Title == hostOrders[v.order].column {
			columns[i].Drop = 0
		}
	}
	return columns
}

func hostRow(e kit.Env, h admin.Enrolment) widget.Row {
	state, size := describe.HostState(h), ""
	if state == admin.StateLive {
		state = cmp.Or(e.Describer().Presence(h.Presence), state)
	}
	if h.Items > 0 {
		size = display.Size(h.Bytes)
	}
	isAway := isWatched(h) && h.State == relay.Offline
	return widget.Row{Faint: state == admin.StateRevoked, Alarm: state == admin.StateBlocked || isAway,
		Cells: []string{hostName(h.Host), state, describe.Watch(h.Watch), h.Version, countIfAny(h.Items), e.Ago(h.LastSeen), h.Fingerprint, h.Account, h.Org, size, e.Ago(h.EnrolledAt)}}
}
