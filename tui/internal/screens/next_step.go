package screens

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// This file leads from a condition or an alert to where the operator can act on it.

// openSubject opens the screen on which the operator can act on a condition, or its description
// if no screen helps.
func openSubject(e kit.Env, c admin.Condition) kit.Effect {
	if target, ok := targetOf(e, c); ok {
		return target
	}
	return kit.Effect{Open: newCondition(c), Named: true}
}

func hasTarget(c admin.Condition) bool {
	_, ok := targetOf(kit.Env{}, c)
	return ok
}

func targetOf(e kit.Env, c admin.Condition) (_ kit.Effect, ok bool) {
	kind := health.Lookup(c.ID)
	open := func(s kit.Screen) (kit.Effect, bool) {
		hint := cmp.Or(kind.Hint, c.Next)
		if e.ReadOnly { // the hints name keys that write
			hint = ""
		}
		return kit.Effect{Open: s, Named: true, Hint: hint}, true
	}
	switch kind.Screen {
	case health.ScreenAccounts:
		return open(newAccounts(""))
	case health.ScreenAlerts:
		return open(newAlerts(c.Subject))
	case health.ScreenAwayHosts:
		return open(newAwayHosts())
	case health.ScreenBackupRuns:
		return open(newRuns(admin.JobBackup))
	case health.ScreenBackups:
		return open(newBackups())
	case health.ScreenDrillRuns:
		return open(newRuns(admin.JobDrill))
	case health.ScreenJobRuns:
		return open(newRuns(c.Subject))
	case health.ScreenMaintenance:
		return open(newMaintenance(""))
	case health.ScreenPendingHosts:
		return open(kit.NewList(pendingSpec(relay.StatePending), ""))
	case health.ScreenPoisonEvents:
		return open(newQuarantine(kindEvent))
	case health.ScreenQuarantine:
		return open(newQuarantine(""))
	case health.ScreenReplicas:
		return open(newReplicas(""))
	case health.ScreenSweepRuns:
		return open(newRuns(admin.JobSweep))
	case health.ScreenTokens:
		return open(newTokens(""))
	case health.ScreenUnconfirmedHosts:
		return open(newUnconfirmedHosts(c.ID))
	case health.ScreenUnresolvedAlerts:
		return open(newQuarantine(kindAlert))
	case health.ScreenUnreviewedHosts:
		return open(kit.NewList(pendingSpec(relay.StateUnreviewed), ""))
	case health.ScreenExpiringMail:
		return openExpiringMail(e, c), true
	case health.ScreenFullQueue:
		return openFullQueue(e), true
	case health.ScreenRestore:
		return openLatestRestore(e), true
	}
	return kit.Effect{}, false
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

// openLatestRestore opens the restore of a damaged store. If that cannot start from here, it says
// why, and opens what helps instead.
func openLatestRestore(e kit.Env) kit.Effect {
	return kit.Later(func(ctx context.Context) (kit.Effect, error) {
		st, err := e.Service.Status(ctx)
		switch {
		case err != nil:
			return kit.Effect{}, err
		case !isStoreDamaged(st):
			return kit.Effect{Hint: conditionEnded}, nil
		case e.ReadOnly, st.ReadOnly:
			return kit.Effect{Hint: "read-only: a restore requires full access; connect with a full token, and without --read-only"}, nil
		}
		current := e
		current.Status = st
		list, err := e.Service.Backups(ctx)
		if err != nil {
			return kit.Effect{}, err
		}
		latest, err := restore.Find(list, restore.Latest)
		switch {
		case errors.Is(err, errkind.ErrNotFound): // it advises a backup, which a damaged store cannot give
			return kit.Effect{Open: newBackups(), Named: true, Hint: noBackupHint(e)}, nil
		case err != nil:
			return kit.Effect{Open: newBackups(), Named: true, Hint: err.Error()}, nil
		case st.Setup == nil || !st.Setup.RestoresByRestart:
			return kit.Effect{Open: newBackup(groupBackups(append(restore.OtherCopies(list, latest), latest), nil)[0]), Named: true}, nil
		}
		latest.Path = restore.Latest // only this name lets the relay go on to an older backup, if this one is damaged
		return kit.Effect{Dialog: new(beginRestore(current, latest, latest.Receipt.Encrypted)), Hint: "to choose another backup, press esc and open Backups (5)"}, nil
	})
}

func noBackupHint(e kit.Env) string {
	hint := "the relay has no verified backup; if you have a copy, run agentmbx relay restore FILE --restart --force"
	if e.StoreDir == "" {
		hint += " --upload"
	}
	return hint
}

// openExpiringMail opens the queue of the host that c names or, if it names several, the list of queues.
func openExpiringMail(e kit.Env, c admin.Condition) kit.Effect {
	isNamed := func(q admin.Queue) bool { return strings.Contains(c.Cause, q.Target.Fingerprint) }
	acknowledge := func(e kit.Env) kit.Dialog { return acknowledgeDialog(e, c.ID) }
	hint := "bring the host online to collect its mail"
	if !e.ReadOnly {
		hint += "; a lets the mail expire"
	}
	return kit.Later(func(ctx context.Context) (kit.Effect, error) {
		page, err := e.Service.Queues(ctx, admin.QueueFilter{Paging: admin.Paging{Limit: kit.PageSize}, Sort: store.ByOldest})
		if named := slices.DeleteFunc(page.Items, func(q admin.Queue) bool { return !isNamed(q) }); len(named) == 1 {
			items := itemsSpec(hostName(named[0].Target), named[0].Target, admin.Host{})
			items.Columns[slices.IndexFunc(items.Columns, func(c widget.Column) bool { return c.Title == "EXPIRES" })].Drop = 0
			items.Actions = append(items.Actions, asks[admin.Item](keyAcknowledge, acknowledge))
			return kit.Effect{Open: kit.NewList(items, ""), Named: true, Hint: hint}, err
		}
		queues := queuesSpec(store.ByOldest)
		queues.Title, queues.Caption, queues.Views = "Expiring", "queues by oldest item; ! marks those in the notice", nil
		queues.Row = func(e kit.Env, q admin.Queue) widget.Row {
			return widget.Row{Alarm: isNamed(q), Cells: queueRow(e, q).Cells}
		}
		queues.Actions = append(queues.Actions, asks[admin.Queue](keyAcknowledge, acknowledge))
		return kit.Effect{Open: kit.NewList(queues, ""), Named: true, Hint: hint}, err
	})
}

const conditionEnded = "this is no longer active; ! lists what is"

// openActive opens the next step of the active condition that a past record is about. If several
// match, it lists them.
func openActive(e kit.Env, matches func(admin.Condition) bool) kit.Effect {
	active := slices.DeleteFunc(slices.Clone(e.Status.Conditions), func(c admin.Condition) bool { return !matches(c) })
	switch len(active) {
	case 0:
		return kit.Effect{Hint: conditionEnded}
	case 1:
		return openSubject(e, active[0])
	}
	return kit.Effect{Jump: "conditions"}
}

// eventTargets has the command line for each kind of alert that reports an event, not a condition.
var eventTargets = map[string]string{
	alert.KindAuthorityChanged: "config authority",
	alert.KindCrashed:          "log kind:crash",
	alert.KindDenyList:         "deny",
	alert.KindEpochRotated:     "log",
	alert.KindItemDamaged:      "quarantine kind:held",
	alert.KindKeyMismatch:      "config key",
	alert.KindRestored:         "log kind:restore",
	alert.KindTokenCreated:     "tokens",
}

// alertNextStep opens what an alert is about.
func alertNextStep() kit.Action[admin.Delivery] {
	return kit.Action[admin.Delivery]{Key: keyNextStep,
		Applies: func(d admin.Delivery) bool { return d.Kind != alert.KindTest && d.Kind != alert.KindResolved },
		Run: func(e kit.Env, d admin.Delivery) kit.Effect {
			if line, isEvent := eventTargets[d.Kind]; isEvent {
				return kit.Effect{Jump: line}
			}
			return openActive(e, d.IsAbout)
		}}
}
