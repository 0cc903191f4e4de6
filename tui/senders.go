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
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

type senderRow struct {
	admin.Share
	state string // "blocked", "unknown" or empty
}

// fetchSenders reads only one page of blocked hosts, the most recent, to limit the cost of a refresh.
func fetchSenders(svc admin.API, target admin.Host) fetchFunc[senderRow] {
	return func(ctx context.Context, p admin.Paging) (admin.Page[senderRow], error) {
		shares, errShares := svc.Shares(ctx, admin.ShareFilter{Paging: p, Target: target.Key})
		blocked, errBlocked := svc.Enrolments(ctx, admin.EnrolmentFilter{Paging: admin.Paging{Limit: admin.MaxPage}, State: admin.StateBlocked})
		return mapPage(shares, func(s admin.Share) senderRow {
			switch {
			case slices.ContainsFunc(blocked.Items, func(e admin.Enrolment) bool { return e.Key == s.Sender.Key }):
				return senderRow{s, admin.StateBlocked}
			case blocked.Next != "":
				return senderRow{s, "unknown"}
			}
			return senderRow{Share: s}
		}), cmp.Or(errShares, errBlocked)
	}
}

// sendersSpec lists the senders of a queue, those with the most items first.
func sendersSpec(target admin.Host) listSpec[senderRow] {
	return listSpec[senderRow]{
		caption: "senders by item count, including held items", empty: "the queue is empty",
		columns: []widget.Column{{Title: "SENDER", IsName: true}, {Title: "FINGERPRINT", Width: 19}, {Title: "STATE", Width: 7},
			{Title: "ITEMS", Width: 9, AlignRight: true}, {Title: "SIZE", Width: 10, AlignRight: true, Drop: 1}},
		id: func(s senderRow) string { return s.Sender.Key.String() },
		row: func(_ time.Time, s senderRow) widget.Row {
			return widget.Row{Alarm: s.state == admin.StateBlocked, Cells: []string{hostName(s.Sender), s.Sender.Fingerprint, s.state, display.Count(s.Items), formatSize(s.Bytes)}}
		},
		order: func(a, b senderRow) int { return cmp.Compare(b.Items, a.Items) },
		search: func(m listScreen[senderRow]) fetchFunc[senderRow] {
			return filterByText(fetchSenders(m.svc, target), m.filterText(), func(s senderRow) []string { return m.tableRow(s).Cells })
		},
		actions: []rowAction[senderRow]{
			{key: keys.BlockAndHold, many: true, dialog: senderMailDialog(relay.MailHold, true)},
			{key: keys.BlockAndDiscard, many: true, dialog: senderMailDialog(relay.MailDiscard, true)},
			{key: keys.Hold, many: true, dialog: senderMailDialog(relay.MailHold, false)},
			{key: keys.Block, many: true, dialog: func(p pane, rows []senderRow) dialog { return blockDialog(p, sendersOf(rows)) }},
			{key: widget.Bind("quota", "Q"), noRow: true, run: func(senderRow) tea.Cmd { return jumpTo("quotas", target.Fingerprint) }},
		},
		footer: func(m listScreen[senderRow]) []key.Binding {
			return append(actionBindings(m.pane, m.spec.actions, m.list.chosenRows(), nil), keys.Open, m.disableIfReadOnly(keys.Mark), keys.Filter, widget.Bind("all items", "o"), keys.Back)
		},
	}
}

func sendersOf(rows []senderRow) (hosts []admin.Enrolment) {
	for _, s := range rows {
		hosts = append(hosts, admin.Enrolment{Host: s.Sender})
	}
	return hosts
}

const (
	floodReason = "flood"
	// senderMailTimeout replaces writeTimeout, because a flood takes many requests.
	senderMailTimeout = 10 * time.Minute
)

// senderMailDialog holds or discards all mail of the senders, in every queue, and may block them first.
func senderMailDialog(op relay.MailOp, block bool) func(pane, []senderRow) dialog {
	return func(p pane, rows []senderRow) dialog {
		hosts, plan := sendersOf(rows), admin.SenderMailPlan{Op: op, Block: block}
		d := dialog{needsReason: true, defaultReason: floodReason, awaitsPlan: true}
		verb, done, effect := "Hold", "held", "Held items still count against the quota and still expire. Release or discard them in Quarantine (4)."
		if op == relay.MailDiscard {
			verb, done, effect, d.confirmWord = "Discard", "discarded", "Queued and held items are deleted, and their sender is notified.", "yes"
		}
		d.title, d.lines = verb+" all mail from "+countOf(len(hosts), "sender")+"?", []string{"", "This includes receipts. " + effect}
		if block {
			d.title = fmt.Sprintf("Block %s and %s all %s mail?", countOf(len(hosts), "sender"), strings.ToLower(verb), oneOrMany(hosts, "its", "their"))
			d.lines = append(d.lines, "To end the block early, use unblock (u) in Hosts (3).")
			d.fields, d.focus, d.reasonHint = []formField{durationField}, 1, " and the host"
			d.validate = func(g dialog) error { _, err := parseBlockEnd(g); return err }
			done = "blocked; " + done
		}
		d.moreLines = senderMailLines(p, hosts, plan, verb)
		d.onConfirm = p.submitLongWrite(senderMailTimeout, func(ctx context.Context, a admin.Action, g dialog) (result, error) {
			if block {
				plan.Until, _ = parseBlockEnd(g) // already checked by validate
			}
			return applyToHosts(hosts, done+" the mail of", func(e admin.Enrolment) (string, error) {
				plan.HostAction = admin.HostAction{Action: a, Key: e.Key}
				r, err := admin.ChangeSenderMail(ctx, p.svc, plan, nil)
				text := hostName(e.Host) + ": " + done + " " + r.Summary()
				changedSome := r.Block != nil || r.Items > 0
				if err != nil && changedSome {
					err = fmt.Errorf("%s; repeat for the rest: %v", text, err) // not wrapped; see withProgress
				}
				return text, err
			})
		})
		return d
	}
}

// senderMailLines returns a dialog.moreLines that describes a dry run of the plan for each host.
func senderMailLines(p pane, hosts []admin.Enrolment, plan admin.SenderMailPlan, verb string) *func(context.Context) ([]string, error) {
	fetch := func(ctx context.Context) ([]string, error) {
		var lines []string
		for _, e := range hosts {
			plan.HostAction = admin.HostAction{Action: admin.Action{Actor: p.actor, Reason: floodReason}, Key: e.Key, DryRun: true}
			r, err := admin.ChangeSenderMail(ctx, p.svc, plan, nil)
			if err != nil {
				return nil, err
			}
			lines = append(lines, verb+" "+r.Summary()+" from "+hostText(e.Host))
		}
		return lines, nil
	}
	return &fetch
}

func hasQueue(u relay.QuotaUsage) bool { return !u.Host.Key.IsZero() }

// openSenders opens the senders of the queue that a quota limits.
func openSenders(u relay.QuotaUsage) tea.Cmd {
	return sendMsg(openMsg{open: func(p pane, _ string) screen {
		m := newItems(p, admin.Queue{Target: admin.Host{Key: u.Host.Key, Fingerprint: u.Host.Fingerprint, Name: u.Host.Name}, Live: u.Host.Live}).(itemsScreen)
		m.bySender = true
		return m
	}})
}
