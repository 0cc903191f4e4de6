package screens

import (
	"context"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func newConditions(filter string) kit.Screen {
	return kit.NewList(kit.ListSpec[admin.Condition]{
		Title: "Conditions", Caption: "of all replicas", Empty: "no conditions are active", ID: conditionID, WrapLast: true,
		Columns: []widget.Column{{Title: "CONDITION"}, {Title: "SEVERITY", Drop: 1}, {Title: "FOR", AlignRight: true}, {Title: "CAUSE", IsText: true}},
		Row: func(e kit.Env, c admin.Condition) widget.Row {
			return widget.Row{Alarm: c.Severity != admin.SeverityNotice, Cells: []string{c.ID, c.Severity, e.Age(c.Since), e.Suggest(c.Cause)}}
		},
		Fetch: func(e kit.Env, _ kit.Query) kit.Fetch[admin.Condition] { return kit.OnePage(e.Service.Conditions) },
		Actions: []kit.Action[admin.Condition]{
			{Key: kit.KeyOpen, Run: openSubject},
			{Key: widget.Bind("describe", "d"), Run: func(_ kit.Env, c admin.Condition) kit.Effect { return kit.Effect{Open: newCondition(c)} }},
		},
	}, filter)
}

func conditionID(c admin.Condition) string { return c.Replica + " " + c.ID + " " + c.Subject }

// newCondition shows the cause of a condition and its next step.
func newCondition(c admin.Condition) kit.Screen {
	return kit.NewDetail(kit.DetailSpec[admin.Condition]{
		Title: "Condition", Initial: &c, Removable: true,
		Lines: func(e kit.Env, _ kit.Detail[admin.Condition]) []string {
			return e.DrawFacts(factsOf(fact("condition", c.ID), describe.Fact{Label: "severity", Value: c.Severity, Severity: c.Severity},
				fact("replica", c.Replica), fact("since", e.Describer().Time(c.Since)), fact("cause", c.Cause), fact("next step", c.Next)))
		},
		Actions: []kit.Action[admin.Condition]{{Key: widget.Bind("acknowledge", "a"), Dialog: acknowledgeDialog,
			Applies: func(c admin.Condition) bool { return acknowledgeWarnings[c.ID] != "" }}},
	})
}

// acknowledgeWarnings has the conditions that can be acknowledged, by ID.
var acknowledgeWarnings = map[string]string{
	"recovery-degraded": "This ends the condition. First check the revocations and blocks in Hosts (3).",
	"store-replaced":    "This keeps the new store. Hosts that the earlier one had revoked can enrol again.",
	"alert-unconfirmed": "This resolves the alerts without a success. The next failure alerts again.",
	"backups-stopped":   "This ends the notice until backups resume and stop again. The relay takes none by itself.",
	"downloads-stopped": "This ends the notice until downloads become regular again and then stop.",
	"mail-expiring":     "This ends the notice for these hosts until the reported mail has gone. That mail still expires.",
	"bucket-mail-kept":  "This ends the notice without merging that mail. It stays in the bucket until it has expired.",
	"bucket-unset":      "This keeps the relay without a bucket. Losing its volume then loses its revocations and backups.",
}

func acknowledgeDialog(e kit.Env, rows []admin.Condition) kit.Dialog {
	id := rows[0].ID
	return kit.Dialog{Title: "Acknowledge " + id + "?", Reason: kit.OptionalReason, Lines: []string{acknowledgeWarnings[id]},
		Apply: func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
			_, err := e.Service.Acknowledge(ctx, admin.AcknowledgeAction{Action: a, ID: id})
			return kit.Result{Text: "acknowledged " + id}, err
		}}
}

// openSubject opens the screen on which the operator can act on a condition, or its description
// if no screen helps.
func openSubject(e kit.Env, c admin.Condition) kit.Effect {
	open := func(s kit.Screen, hint string) kit.Effect {
		if e.ReadOnly { // the hints name keys that write
			hint = ""
		}
		return kit.Effect{Open: s, Named: true, Hint: hint}
	}
	switch c.ID {
	case "queue-full":
		return openFullQueue(e)
	case "backup-failed", "backup-incomplete", "drill-failed", "sweep-failed", "sweep-held":
		job, _, _ := strings.Cut(c.ID, "-")
		return open(newRuns(job), "enter shows a run; fix the cause, then n runs the "+job+" again")
	case "job-failing":
		return open(newRuns(c.Subject), "enter shows a run; fix the cause, then n runs the job again")
	case "backup-overdue", "backups-stopped", "backup-missing", "backup-recipient-changed", "bucket-backup-missing":
		return open(newBackups(), "b takes a backup now")
	case "backup-bad", "bucket-backup-damaged":
		return open(newBackups(), "v verifies a backup again; b takes another")
	case "drill-overdue":
		return open(newBackups(), "d runs a drill now")
	case "admin-token-expiring":
		return open(newTokens(""), "create a new token for its holder, then revoke this one")
	case "maintenance":
		return open(newMaintenance(""), "m turns maintenance mode off")
	case "enrolment-pending":
		return open(kit.NewList(pendingSpec(relay.StatePending), ""), "a approves a host; x rejects it")
	case "enrolment-review":
		return open(kit.NewList(pendingSpec(relay.StateUnreviewed), ""), "a approves a host; to revoke it, use Hosts (3)")
	case "alert-channel-failing":
		return open(newAlerts(c.Subject), "repair the channel, then t tests it")
	case "alerts-unresolved", "alerts-to-review":
		return open(newQuarantine(kindAlert), "a marks an alert as delivered; s resends it")
	case "evidence-poison":
		return open(newQuarantine(kindEvent), "fix the cause, then s resends an event")
	case "quarantine-growing":
		return open(newQuarantine(""), "A marks all; l releases and x discards held items")
	case "purge-stuck":
		return open(newAccounts(""), c.Next)
	case "no-leader", "replica-mismatch", "replica-not-reporting", "clock-skew", "clock-wrong":
		return open(newReplicas(""), c.Next)
	}
	return kit.Effect{Open: newCondition(c), Named: true}
}

// openFullQueue opens the senders of the fullest queue, or the quotas if only an account is full.
func openFullQueue(e kit.Env) kit.Effect {
	return kit.Later(func(ctx context.Context) (kit.Effect, error) {
		list, err := fetchQuotas(ctx, e.Service, "")
		list = slices.DeleteFunc(list, func(u relay.QuotaUsage) bool { return !u.NearlyFull() || !hasQueue(u) })
		if len(list) == 0 {
			return kit.Effect{Jump: "quotas"}, err
		}
		return openSenders(e, slices.MaxFunc(list, func(a, b relay.QuotaUsage) int { return a.Percent - b.Percent })), err
	})
}
