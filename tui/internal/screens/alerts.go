package screens

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// alertStates are the filters that "o" cycles through. States that need the operator come first.
var alertStates = []string{"", store.DeliveryReview, store.DeliveryFailed, store.DeliveryPending, store.DeliverySending, store.DeliveryDelivered, store.DeliveryDiscarded}

func newAlerts(filter string) kit.Screen { return kit.NewList(alertsSpec(""), filter) }

// alertsSpec lists the alert deliveries in a state, or all of them if state is empty.
func alertsSpec(state string) kit.ListSpec[admin.Delivery] {
	caption, empty := "all alerts, newest first", "no alerts yet: they are listed only once a channel is configured. For problems, see :conditions and the log (7)."
	if state != "" {
		caption, empty = "alerts in state "+state+", newest first", "no alerts in state "+state
	}
	return kit.ListSpec[admin.Delivery]{
		Title: "Alerts", Caption: caption, Empty: empty, ID: alertID, Open: newAlert,
		Columns: []widget.Column{
			{Title: "AGE", AlignRight: true},
			{Title: "STATE", Tone: stateTone},
			{Title: "CHANNEL", IsName: true, Min: 12},
			{Title: "KIND", Drop: 1},
			{Title: "TRIED", AlignRight: true, Drop: 3},
			{Title: "TEXT", IsText: true},
			{Title: "ERROR", IsText: true, Drop: 2},
			{Title: "ID", Drop: 4},
		},
		Row: func(e kit.Env, d admin.Delivery) widget.Row {
			text, _, _ := strings.Cut(d.Text, "\n")
			return widget.Row{Alarm: describe.AlertAdvice(d) != "",
				Cells: []string{e.Age(d.CreatedAt), d.State, d.Channel, d.Kind, e.Ago(d.StartedAt), text, d.Error, d.ID}}
		},
		Grammar: kit.Grammar{Fields: []string{"kind"}, Kinds: alertStates[1:]},
		Fetch:   func(e kit.Env, q kit.Query) kit.Fetch[admin.Delivery] { return fetchAlerts(e, cmp.Or(q.Kind, state)) },
		Actions: append(alertActions(), kit.Action[admin.Delivery]{Key: widget.Bind("test a channel", "t"), NoRow: true, Dialog: testChannelDialog}, kit.Copy(alertID)),
		Views: []kit.View[admin.Delivery]{{Key: keyState, ClearMarks: true, Spec: func(kit.Env) kit.ListSpec[admin.Delivery] {
			return alertsSpec(kit.NextAfter(state, alertStates...))
		}}},
	}
}

func alertID(d admin.Delivery) string { return d.ID }

func fetchAlerts(e kit.Env, state string) kit.Fetch[admin.Delivery] {
	return func(ctx context.Context, p admin.Paging) (admin.Page[admin.Delivery], error) {
		return e.Service.Deliveries(ctx, admin.DeliveryFilter{Paging: p, State: state})
	}
}

// newAlert shows one alert delivery. Lists have only the start of its text, so it loads the rest.
func newAlert(d admin.Delivery) kit.Screen {
	return kit.NewDetail(kit.DetailSpec[admin.Delivery]{
		Title: "alert " + d.ID, Initial: &d, Removable: true, Lines: alertLines, Actions: append(alertActions(), kit.Copy(alertID)),
		Fetch: func(ctx context.Context, e kit.Env, _ string) (admin.Delivery, error) {
			return e.Service.Delivery(ctx, d.ID)
		},
	})
}

func alertLines(e kit.Env, d kit.Detail[admin.Delivery]) []string {
	facts := slices.DeleteFunc(e.Describer().Alert(d.Value), func(f describe.Fact) bool { return f.Label == "text" })
	if d.Removed {
		facts = slices.Insert(facts, 0, alarmIf(true, "REMOVED", "it was delivered or discarded, and its record has expired"))
	} else if advice := describe.AlertAdvice(d.Value); advice != "" {
		facts = append(facts, alarmIf(true, "next step", advice+", then mark it delivered (a), resend it (s) or discard it (x)"))
	}
	lines := slices.Concat(e.DrawFacts(facts), []string{"", e.Heading("Text")}, widget.WrapLines(strings.Split(d.Value.Text, "\n"), e.Width))
	if !d.Loaded && !d.Removed {
		lines = append(lines, e.Theme.Faint(widget.Truncate("loading the rest …", e.Width)))
	}
	return lines
}

// alertActions follows and resolves alerts. One that was never sent cannot be marked as delivered.
func alertActions() []kit.Action[admin.Delivery] {
	isOpen := func(d admin.Delivery) bool {
		return d.State == store.DeliveryReview || d.State == store.DeliveryFailed || d.State == store.DeliveryPending
	}
	mayHaveArrived := func(d admin.Delivery) bool {
		neverSent := d.State == store.DeliveryPending && d.Parts == 0
		return isOpen(d) && !neverSent
	}
	return []kit.Action[admin.Delivery]{
		alertNextStep(),
		{Key: widget.Bind("mark delivered", "a"), Many: true, Applies: mayHaveArrived, WhyNot: whyNotResolve, Dialog: confirmAlertsDialog},
		{Key: keyResend, Many: true, Applies: isOpen, WhyNot: whyNotResolve, Dialog: resendAlertsDialog},
		{Key: keyDiscard, Many: true, Applies: isOpen, WhyNot: whyNotResolve, Dialog: discardAlertsDialog},
	}
}

func whyNotResolve(d admin.Delivery) string {
	switch d.State {
	case store.DeliveryPending:
		return "it will be sent automatically: send it now (s) or discard it (x)"
	case store.DeliverySending:
		return "it is being sent: check again in a minute"
	}
	return "it is " + d.State + ": no action is needed"
}

func confirmAlertsDialog(e kit.Env, list []admin.Delivery) kit.Dialog {
	return kit.Dialog{
		Title: "Mark " + display.Plural(len(list), "alert") + " as delivered?",
		Lines: dialogText(list, alertLine, "Confirm only after you have seen the text in the channel. It will not be sent again."),
		Apply: resolveAlerts(e, list, "delivered", "confirmed"),
	}
}

func resendAlertsDialog(e kit.Env, list []admin.Delivery) kit.Dialog {
	return kit.Dialog{
		Title: "Send " + display.Plural(len(list), "alert") + " again?",
		Lines: dialogText(list, alertLine, "Unconfirmed parts are sent now. Any that had already arrived will arrive twice."),
		Apply: resolveAlerts(e, list, "resend", "queued again"),
	}
}

func discardAlertsDialog(e kit.Env, list []admin.Delivery) kit.Dialog {
	return kit.Dialog{
		Title: "Discard " + display.Plural(len(list), "alert") + "?", ConfirmWord: "discard", Reason: kit.RequiredReason,
		Lines: dialogText(list, alertLine, display.Agree(len(list), "The alert will never be sent.", "The alerts will never be sent.")),
		Apply: resolveAlerts(e, list, "discard", "discarded"),
	}
}

func alertLine(d admin.Delivery) string { return fmt.Sprintf("%s  %s to %s", d.ID, d.Kind, d.Channel) }

func resolveAlerts(e kit.Env, list []admin.Delivery, as, verb string) kit.Write {
	return func(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
		return applyToEach(list, verb, "alert", func(d admin.Delivery) error {
			_, err := e.Service.ResolveDelivery(ctx, admin.DeliveryAction{Action: a, ID: d.ID, As: as})
			return err
		})
	}
}

// testChannelDialog confirms sending a test alert, by default to the selected alert's channel.
func testChannelDialog(e kit.Env, selected []admin.Delivery) kit.Dialog {
	return kit.Dialog{
		Title:  "Send a test alert?",
		Lines:  []string{"The test is sent now, ignoring rules and quiet periods. It appears in this list."},
		Fields: []kit.Field{{Label: "channel", Value: cmp.Or(kit.Map(selected, func(d admin.Delivery) string { return d.Channel })...), Hint: "its name in the relay's settings", Required: true}},
		Apply: func(ctx context.Context, a admin.Action, f kit.Form) (kit.Result, error) {
			r, err := e.Service.TestChannel(ctx, admin.ChannelAction{Action: a, Channel: f.Value("channel")})
			return kit.Result{Text: "test queued for " + kit.Join(", ", r.Delivery.Channel, r.Delivery.To)}, err
		},
	}
}
