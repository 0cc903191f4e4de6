package screens

import (
	"context"
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newQueues lists the queues that are not empty. Enter opens a queue's items.
func newQueues() kit.Screen { return kit.NewList(queuesSpec(store.ByDepth), "") }

func queuesSpec(order store.QueueOrder) kit.ListSpec[admin.Queue] {
	empty := "all queues are empty"
	if order == store.ByBytes {
		empty = "no queue has 1 MiB or more"
	}
	return kit.ListSpec[admin.Queue]{
		Title: "Queues", Caption: queueOrders[order], Empty: empty, Columns: queueColumns, ID: queueID, Row: queueRow, Open: openQueue,
		SearchesTerms: true,
		Fetch: func(e kit.Env, q kit.Query) kit.Fetch[admin.Queue] {
			return refine(func(ctx context.Context, p admin.Paging) (admin.Page[admin.Queue], error) {
				return e.Service.Queues(ctx, admin.QueueFilter{Paging: p, Text: q.Search(), Sort: order})
			}, q, func(v admin.Queue) []string {
				return []string{v.Target.Name, v.Target.Fingerprint, queueID(v), v.Account}
			})
		},
		Actions: []kit.Action[admin.Queue]{kit.Copy(queueID)},
		Views: []kit.View[admin.Queue]{{Key: keySort, Spec: func(kit.Env) kit.ListSpec[admin.Queue] {
			return queuesSpec(kit.NextAfter(order, store.ByDepth, store.ByBytes, store.ByOldest))
		}}},
	}
}

// maxHostName is the length of the longest valid host name.
const maxHostName = 63

var queueColumns = []widget.Column{
	{Title: "HOST", IsName: true, Min: maxHostName},
	{Title: "STATE", Drop: 1, Tone: stateTone},
	{Title: "ITEMS", AlignRight: true},
	{Title: "HELD", AlignRight: true, Drop: 4},
	{Title: "BYTES", AlignRight: true, Drop: 5},
	{Title: "QUOTA", AlignRight: true, Drop: 2},
	{Title: "", Drop: 3, Tone: func(string) widget.Tone { return widget.Chart }},
	{Title: "OLDEST", AlignRight: true},
	{Title: "FINGERPRINT", Drop: 6},
	{Title: "ACCOUNT", Drop: 7, IsName: true},
}

func queueID(q admin.Queue) string { return q.Target.Key.String() }

func openQueue(q admin.Queue) kit.Screen { return newItems(hostName(q.Target), q.Target, admin.Host{}) }

var queueOrders = map[store.QueueOrder]string{
	store.ByDepth:  "by item count",
	store.ByBytes:  "by size, from 1 MiB",
	store.ByOldest: "by oldest item",
}

// thinGauge keeps the gauges of adjacent rows from merging into one block.
var thinGauge = strings.NewReplacer("█", "━", "░", "─")

// queueState describes a queue's host. A relay that reports no presence gives only its last request.
func queueState(e kit.Env, q admin.Queue) string {
	switch {
	case !q.Live:
		return e.RowDescriber().Queue(q).Value("state")
	case q.State == "" && !q.LastSeen.IsZero():
		return "seen " + e.Ago(q.LastSeen)
	}
	return e.Describer().Presence(q.Presence)
}

func queueRow(e kit.Env, q admin.Queue) widget.Row {
	percent, gauge := fmt.Sprintf("%d%%", q.Percent), ""
	if q.Percent > 0 {
		gauge = thinGauge.Replace(widget.Gauge(float64(q.Percent)/100, 5))
	}
	usage := relay.QuotaUsage{Kind: relay.QuotaOfHost, Percent: q.Percent}
	usage.Host.Live = q.Live
	return widget.Row{Alarm: !q.Live || usage.NearlyFull(), Cells: []string{hostName(q.Target), queueState(e, q), humanize.Comma(q.Items), countIfAny(q.HeldItems), display.Size(q.Bytes),
		percent, gauge, e.Age(q.Oldest), q.Target.Fingerprint, q.Account}}
}

// queueSummary describes a host's queue in two lines.
func queueSummary(target admin.Host) func(context.Context, kit.Env) (describe.Facts, error) {
	return func(ctx context.Context, e kit.Env) (describe.Facts, error) {
		page, err := e.Service.Queues(ctx, admin.QueueFilter{Paging: admin.Paging{Limit: 1}, Target: target.Key})
		if len(page.Items) == 0 {
			return describe.Facts{fact("", describe.HostLabel(target)), fact("", "0 items")}, err
		}
		q := page.Items[0]
		host, contents := describe.HostLabel(q.Target), display.Plural(q.Items, "item")+", "+display.Size(q.Bytes)
		if q.Account != "" {
			host += ", account " + q.Account
		}
		host = kit.Join(", ", host, queueState(e, q))
		if q.HeldItems > 0 {
			contents += ", " + humanize.Comma(q.HeldItems) + " held in Quarantine (4)"
		}
		contents += fmt.Sprintf(", %d%% of its quota", q.Percent)
		return describe.Facts{alarmIf(!q.Live, "", host), fact("", contents)}, err
	}
}
