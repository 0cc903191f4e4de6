package screens

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newQuarantine lists one kind of entry or, with "", everything that needs the operator: alerts
// that may not have arrived, evidence events that cannot be projected, held items and refused pushes.
func newQuarantine(kind string) kit.Screen { return kit.NewList(quarantineSpec(kind), "") }

// newEvidence lists the quarantine's evidence events alone.
func newEvidence(filter string) kit.Screen {
	spec := quarantineSpec(kindEvent)
	spec.Title, spec.Views = "Evidence", nil
	return kit.NewList(spec, filter)
}

// quarantineTexts holds the caption and the text for an empty list, by kind.
var quarantineTexts = map[string]struct{ caption, empty string }{
	"":                      {"undelivered alerts, held items by sender, refused pushes", "nothing needs attention"},
	kindAlert:               {"unconfirmed alerts, then failed alerts", "no alerts need attention"},
	kindEvent:               {"evidence events that cannot be projected, newest first", "no events need attention"},
	admin.QuarantineHeld:    {"held items by sender, newest first", "no held items"},
	admin.QuarantineRefused: {"refused pushes, newest first", "no refused pushes"},
}

var quarantineKinds = []string{kindAlert, kindEvent, admin.QuarantineHeld, admin.QuarantineRefused}

func quarantineSpec(kind string) kit.ListSpec[quarantineEntry] {
	allAlerts := opens[quarantineEntry](widget.Bind("all alerts", "e"), func() kit.Screen { return newAlerts("") })
	allAlerts.Rare = true
	return kit.ListSpec[quarantineEntry]{
		Title: "Quarantine", Caption: quarantineTexts[kind].caption, Empty: quarantineTexts[kind].empty,
		Columns: []widget.Column{
			{Title: "KIND"},
			{Title: "FROM", IsName: true},
			{Title: "TO", IsName: true, Drop: 1},
			{Title: "COUNT", AlignRight: true},
			{Title: "AGE", AlignRight: true},
			{Title: "BY", Drop: 2, IsActor: true},
			{Title: "ID", Drop: 3},
			{Title: "REASON", IsText: true, Min: 16},
		},
		WrapLast: true, ID: quarantineEntry.rowID, Row: quarantineRow, Texts: quarantineEntry.searchTexts, Open: quarantineEntry.open,
		Grammar: kit.Grammar{Fields: []string{"kind", "from", "to"}, Kinds: quarantineKinds},
		Fetch: func(e kit.Env, q kit.Query) kit.Fetch[quarantineEntry] {
			return fetchQuarantine(e, q, cmp.Or(q.Kind, kind))
		},
		Actions: append(quarantineActions(), allAlerts),
		Views: []kit.View[quarantineEntry]{{Key: keyState, Spec: func(e kit.Env) kit.ListSpec[quarantineEntry] {
			next := kit.NextAfter(kind, append([]string{""}, quarantineKinds...)...)
			if next == kindEvent && e.Status.Evidence == nil {
				next = admin.QuarantineHeld
			}
			return quarantineSpec(next)
		}}},
	}
}

// quarantineActions returns the actions of every kind of entry. If a key applies to several kinds
// of marked rows, it acts on only the first of those kinds.
func quarantineActions() []kit.Action[quarantineEntry] {
	isHeld := func(q quarantineEntry) bool { return q.Item != nil }
	copier := kit.Copy(quarantineEntry.displayID)
	copier.Applies = func(q quarantineEntry) bool { return q.displayID() != "" }
	return slices.Concat(
		kit.Lift(func(q quarantineEntry) (admin.Delivery, bool) { return valueOf(q.alert) }, alertActions()...),
		kit.Lift(func(q quarantineEntry) (evidence.Row, bool) { return valueOf(q.event) }, eventActions()...),
		kit.Lift(func(q quarantineEntry) (relay.Refusal, bool) { return valueOf(q.Refusal) }, dismissAction()),
		[]kit.Action[quarantineEntry]{
			{Key: keyRelease, Many: true, Applies: isHeld, Dialog: heldDialog(releaseDialog, relay.MailRelease)},
			{Key: keyDiscard, Many: true, Applies: isHeld, Dialog: heldDialog(discardDialog, relay.MailDiscardHeld)},
			traceAction(quarantineEntry.messageID),
			copier,
		},
	)
}

func valueOf[T any](p *T) (v T, ok bool) {
	if p == nil {
		return v, false
	}
	return *p, true
}

// heldDialog changes the rows' items, and all held mail of the senders that have a row for a group.
func heldDialog(forItems func(kit.Env, []admin.Item) kit.Dialog, op relay.MailOp) func(kit.Env, []quarantineEntry) kit.Dialog {
	return func(e kit.Env, rows []quarantineEntry) kit.Dialog {
		var senders []admin.Host
		for _, q := range rows {
			if q.isGroup() && !slices.Contains(senders, q.Item.Sender) {
				senders = append(senders, q.Item.Sender)
			}
		}
		var items []admin.Item
		for _, q := range rows {
			if !slices.Contains(senders, q.Item.Sender) {
				items = append(items, *q.Item)
			}
		}
		if len(senders) == 0 {
			return forItems(e, items)
		}
		d := senderMailDialog(e, senders, workflow.SenderMailPlan{Op: op})
		if len(items) > 0 {
			d.Lines = slices.Concat([]string{"and " + display.Plural(len(items), "single item") + ":"}, dialogText(items, itemLine, senderMailTexts[op].effect))
			d.Apply = inTurn(d.Apply, changeItems(e, op, items))
		}
		return d
	}
}

// inTurn returns a write that performs first and, if that succeeds, second.
func inTurn(first, second kit.Write) kit.Write {
	return func(ctx context.Context, a admin.Action, f kit.Form) (kit.Result, error) {
		done, err := first(ctx, a, f)
		if err != nil {
			return done, err
		}
		rest, err := second(ctx, a, f)
		if err != nil {
			return done, fmt.Errorf("%v · %s", err, done.Text) // not wrapped; see stoppedAfter
		}
		return kit.Result{Text: done.Text + "; " + rest.Text}, nil
	}
}

// newHeldItems lists the held items of one sender.
func newHeldItems(sender admin.Host) kit.Screen {
	spec := quarantineSpec(admin.QuarantineHeld)
	spec.Title, spec.Caption, spec.Views = hostName(sender), "held items from "+describe.HostLabel(sender)+", newest first", nil
	spec.Columns = []widget.Column{{Title: "TO", IsName: true}, {Title: "AGE", AlignRight: true}, {Title: "EXPIRES", AlignRight: true, Drop: 3},
		{Title: "BY", Drop: 2, IsActor: true}, {Title: "ID", Drop: 1}, {Title: "REASON", IsText: true, Min: 16}}
	spec.Row = func(e kit.Env, q quarantineEntry) widget.Row {
		facts := e.RowDescriber().Quarantined(q.Quarantined)
		return widget.Row{Cells: []string{hostName(q.Item.TargetHost), e.Age(q.heldAt()), e.Ago(q.Item.ExpiresAt), facts.Value("by"), q.Item.ID, facts.Value("reason")}}
	}
	spec.Grammar = kit.Grammar{Fields: []string{"to"}}
	spec.Fetch = func(e kit.Env, q kit.Query) kit.Fetch[quarantineEntry] {
		q.From = sender.Key.String()
		return fetchEntries(e, q, admin.QuarantineHeld)
	}
	return kit.NewList(spec, "")
}
