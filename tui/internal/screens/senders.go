package screens

import (
	"cmp"
	"context"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

type senderRow struct {
	admin.Share
	state string // "blocked", "unknown" or empty
}

// fetchSenders reads only one page of blocked hosts, the most recent, to limit the cost of a refresh.
func fetchSenders(svc admin.API, target admin.Host) kit.Fetch[senderRow] {
	shares := func(ctx context.Context, p admin.Paging) (admin.Page[admin.Share], error) {
		return svc.Shares(ctx, admin.ShareFilter{Paging: p, Target: target.Key})
	}
	return func(ctx context.Context, p admin.Paging) (admin.Page[senderRow], error) {
		blocked, err := svc.Enrolments(ctx, admin.EnrolmentFilter{Paging: admin.Paging{Limit: admin.MaxPage}, State: admin.StateBlocked})
		if err != nil {
			return admin.Page[senderRow]{}, err
		}
		return kit.Convert(shares, func(s admin.Share) senderRow {
			switch {
			case slices.ContainsFunc(blocked.Items, func(h admin.Enrolment) bool { return h.Key == s.Sender.Key }):
				return senderRow{s, admin.StateBlocked}
			case blocked.Next != "":
				return senderRow{s, "unknown"}
			}
			return senderRow{Share: s}
		})(ctx, p)
	}
}

// newSenders lists the senders of a queue, those with the most items first. toItems shows the
// queue's items instead.
func newSenders(title string, target admin.Host, toItems kit.Effect) kit.Screen {
	senderOf := func(s senderRow) admin.Host { return s.Sender }
	changeMail := func(plan workflow.SenderMailPlan) func(kit.Env, []senderRow) kit.Dialog {
		return func(e kit.Env, rows []senderRow) kit.Dialog {
			return senderMailDialog(e, kit.Map(rows, senderOf), plan)
		}
	}
	return kit.NewList(kit.ListSpec[senderRow]{
		Title: title, Caption: "senders by item count, including held items", Empty: "the queue is empty", Summary: queueSummary(target),
		Columns: []widget.Column{{Title: "SENDER", IsName: true}, {Title: "STATE"}, {Title: "ITEMS", AlignRight: true},
			{Title: "BYTES", AlignRight: true, Drop: 1}, {Title: "FINGERPRINT", Drop: 2}},
		ID: func(s senderRow) string { return s.Sender.Key.String() },
		Row: func(_ kit.Env, s senderRow) widget.Row {
			return widget.Row{Alarm: s.state == admin.StateBlocked, Cells: []string{hostName(s.Sender), s.state, humanize.Comma(s.Items), display.Size(s.Bytes), s.Sender.Fingerprint}}
		},
		Order: func(a, b senderRow) int { return cmp.Compare(b.Items, a.Items) },
		Fetch: func(e kit.Env, _ kit.Query) kit.Fetch[senderRow] { return fetchSenders(e.Service, target) },
		Open:  func(s senderRow) kit.Screen { return newItems(hostName(s.Sender), target, s.Sender) },
		Actions: []kit.Action[senderRow]{
			{Key: widget.Bind("block+hold", "B"), Many: true, Dialog: changeMail(workflow.SenderMailPlan{Op: relay.MailHold, Block: true})},
			{Key: widget.Bind("block+discard", "X"), Many: true, Dialog: changeMail(workflow.SenderMailPlan{Op: relay.MailDiscard, Block: true})},
			{Key: keyHold, Many: true, Dialog: changeMail(workflow.SenderMailPlan{Op: relay.MailHold})},
			{Key: keyBlock, Many: true, Dialog: func(e kit.Env, rows []senderRow) kit.Dialog {
				return blockDialog(e, kit.Map(rows, func(s senderRow) admin.Enrolment { return admin.Enrolment{Host: s.Sender} }))
			}},
			{Key: widget.Bind("quota", "Q"), NoRow: true, Rare: true, Run: func(kit.Env, senderRow) kit.Effect { return kit.Effect{Jump: "quotas " + target.Fingerprint} }},
			{Key: widget.Bind("all items", keySenders.Keys()...), NoRow: true, Rare: true, Run: func(kit.Env, senderRow) kit.Effect { return toItems }},
		},
	}, "")
}

func hasQueue(u relay.QuotaUsage) bool { return !u.Host.Key.IsZero() }

// openSenders opens the senders of the queue that a quota limits.
func openSenders(_ kit.Env, u relay.QuotaUsage) kit.Effect {
	target := admin.Host{Key: u.Host.Key, Fingerprint: u.Host.Fingerprint, Name: u.Host.Name}
	return kit.Effect{Open: newSenders(hostName(target), target, kit.Effect{Close: true, Open: openQueue(admin.Queue{Target: target})})}
}
