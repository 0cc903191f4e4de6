package tui

import (
	"context"
	"slices"
	"strings"
	"time"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newConditions(p pane, filter string) screen {
	return newListScreen(p, listSpec[admin.Condition]{
		title: "Conditions", caption: "of all replicas", empty: "no conditions are active", filter: filter,
		columns: []widget.Column{
			{Title: "CONDITION", Width: 23},
			{Title: "SEVERITY", Width: 8, Drop: 1},
			{Title: "FOR", Width: 7, AlignRight: true},
			{Title: "CAUSE"},
		},
		id: conditionID,
		row: func(now time.Time, c admin.Condition) widget.Row {
			return widget.Row{Alarm: c.Severity != admin.SeverityNotice, Cells: []string{c.ID, c.Severity, formatAge(now, c.Since), p.withContextFlag(c.Cause)}}
		},
		actions: []rowAction[admin.Condition]{
			{key: keys.Open, run: p.openSubject},
			{key: widget.Bind("describe", "d"), run: func(c admin.Condition) tea.Cmd { return sendMsg(describeCondition(c)) }},
		},
		fetch: func(ctx context.Context, _ admin.Paging) (page admin.Page[admin.Condition], err error) {
			page.Items, err = p.svc.Conditions(ctx)
			return page, err
		},
	})
}

func conditionID(c admin.Condition) string { return c.Replica + " " + c.ID + " " + c.Subject }

func (p pane) conditionDetails(c admin.Condition) []detailRow {
	return slices.DeleteFunc([]detailRow{
		{label: "condition", text: c.ID},
		{label: "severity", text: c.Severity, alarm: c.Severity != admin.SeverityNotice},
		{label: "replica", text: c.Replica},
		{label: "since", text: formatTimeAndAge(p.now, c.Since)},
		{label: "cause", text: p.withContextFlag(c.Cause)},
		{label: "next step", text: p.withContextFlag(c.Next)},
	}, func(r detailRow) bool { return r.text == "" })
}

// describeCondition opens the cause of a condition and its next step.
func describeCondition(c admin.Condition) openMsg {
	return openMsg{open: func(p pane, _ string) screen {
		return newDetailScreen(p, detailSpec[admin.Condition]{
			title: "Condition", initial: &c, removable: true,
			lines: func(m detailScreen[admin.Condition], w, _ int) []string {
				return drawDetailRows(m.theme, m.conditionDetails(c), w)
			},
			actions: []rowAction[admin.Condition]{{key: widget.Bind("acknowledge", "a"), dialog: acknowledgeDialog,
				applies: func(c admin.Condition) bool { return acknowledgeWarnings[c.ID] != "" }}},
		})
	}}
}

// acknowledgeWarnings has the conditions that can be acknowledged, by ID.
var acknowledgeWarnings = map[string]string{
	"recovery-degraded": "This ends the condition. First check the revocations and blocks in Hosts (3).",
	"store-replaced":    "This keeps the new store. Hosts that the earlier one had revoked can enrol again.",
	"bucket-unset":      "This keeps the relay without a bucket. Losing its volume then loses its revocations and backups.",
}

func acknowledgeDialog(p pane, rows []admin.Condition) dialog {
	id := rows[0].ID
	return dialog{title: "Acknowledge " + id + "?", needsReason: true, reasonOptional: true,
		lines: []string{acknowledgeWarnings[id]},
		onConfirm: p.submitWrite(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
			_, err := p.svc.Acknowledge(ctx, admin.AcknowledgeAction{Action: a, ID: id})
			return result{text: "acknowledged " + id}, err
		})}
}

// openSubject opens the screen on which the operator can act on a condition.
func (p pane) openSubject(c admin.Condition) tea.Cmd {
	if c.ID == "queue-full" {
		return p.openFullQueue()
	}
	to := screenFor(c)
	if p.readOnly { // the hints name keys that write
		to.hint = ""
	}
	return sendMsg(to)
}

// screenFor returns the screen for a condition, or its description if no screen helps.
func screenFor(c admin.Condition) openMsg {
	backups := func(p pane, _ string) screen { return newBackups(p) }
	quarantine := func(p pane, kind string) screen { return newListScreen(p, quarantineSpec(p, kind)) }
	pending := func(p pane, state string) screen { return newListScreen(p, pendingSpec(p, state, "")) }
	switch c.ID {
	case "backup-failed", "backup-incomplete", "drill-failed", "sweep-failed", "sweep-held":
		job, _, _ := strings.Cut(c.ID, "-")
		return openMsg{newRuns, job, "enter shows a run; fix the cause, then n runs the " + job + " again"}
	case "job-failing":
		return openMsg{newRuns, c.Subject, "enter shows a run; fix the cause, then n runs the job again"}
	case "backup-overdue", "backup-missing", "backup-recipient-changed", "bucket-backup-missing":
		return openMsg{backups, "", "b takes a backup now"}
	case "backup-bad", "bucket-backup-damaged":
		return openMsg{backups, "", "v verifies a backup again; b takes another"}
	case "drill-overdue":
		return openMsg{backups, "", "d runs a drill now"}
	case "maintenance":
		return openMsg{newMaintenance, "", "m turns maintenance mode off"}
	case "enrolment-pending":
		return openMsg{pending, relay.StatePending, "a approves a host; x rejects it"}
	case "enrolment-review":
		return openMsg{pending, relay.StateUnreviewed, "a approves a host; to revoke it, use Hosts (3)"}
	case "alert-channel-failing":
		return openMsg{newAlerts, c.Subject, "repair the channel, then t tests it"}
	case "alerts-unresolved", "alerts-to-review":
		return openMsg{quarantine, kindAlert, "a marks an alert as delivered; s resends it"}
	case "evidence-poison":
		return openMsg{quarantine, kindEvent, "fix the cause, then s resends an event"}
	case "quarantine-growing":
		return openMsg{quarantine, "", "A marks all; l releases and x discards held items"}
	case "purge-stuck":
		return openMsg{newAccounts, "", c.Next}
	case "no-leader", "replica-mismatch", "replica-not-reporting", "clock-skew", "clock-wrong":
		return openMsg{newReplicas, "", c.Next}
	}
	return describeCondition(c)
}

// openFullQueue opens the senders of the fullest queue, or the quotas if only an account is full.
func (p pane) openFullQueue() tea.Cmd {
	return request(func(ctx context.Context) ([]relay.QuotaUsage, error) { return fetchQuotas(ctx, p.svc, "") }, func(list []relay.QuotaUsage, err error) tea.Msg {
		list = slices.DeleteFunc(list, func(u relay.QuotaUsage) bool { return !u.NearlyFull() || !hasQueue(u) })
		if err != nil || len(list) == 0 { // that screen repeats the request and reports its error
			return openMsg{open: newQuotas}
		}
		return openSenders(slices.MaxFunc(list, func(a, b relay.QuotaUsage) int { return a.Percent - b.Percent }))()
	})
}
