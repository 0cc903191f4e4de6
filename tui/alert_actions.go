package tui

import (
	"cmp"
	"context"
	"fmt"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
)

// alertActionKeys returns the action keys that apply to d. An alert that was never sent
// cannot be marked as delivered.
func alertActionKeys(d admin.Delivery) []key.Binding {
	switch {
	case d.State == store.DeliveryPending && d.Parts == 0:
		return []key.Binding{keys.Resend, keys.Discard}
	case d.State == store.DeliveryReview, d.State == store.DeliveryFailed, d.State == store.DeliveryPending:
		return []key.Binding{keys.Delivered, keys.Resend, keys.Discard}
	}
	return nil
}

// handleAlertKey handles the keys that resolve an alert. It explains a key that does not apply.
func (p pane) handleAlertKey(msg tea.KeyMsg, d admin.Delivery) (pane, tea.Cmd) {
	switch {
	case key.Matches(msg, alertActionKeys(d)...):
		return p.openDialog(resolveAlertsDialog(p, msg, []admin.Delivery{d}))
	case !key.Matches(msg, keys.Delivered, keys.Resend, keys.Discard):
		return p, nil
	case d.State == store.DeliveryPending:
		return p, statusCmd("it will be sent automatically: send it now (s) or discard it (x)", nil)
	case d.State == store.DeliverySending:
		return p, statusCmd("it is being sent: check again in a minute", nil)
	}
	return p, statusCmd("it is "+d.State+": no action is needed", nil)
}

func resolveAlertsDialog(p pane, msg tea.KeyMsg, list []admin.Delivery) dialog {
	var g dialog
	n := countOf(len(list), "alert")
	as, verb, explanation := "", "", ""
	switch {
	case key.Matches(msg, keys.Delivered):
		as, verb = "delivered", "confirmed"
		g.title = "Mark " + n + " as delivered?"
		explanation = oneOrMany(list, "Confirm only if it arrived. It will not be sent again.", "Confirm only if they arrived. They will not be sent again.")
	case key.Matches(msg, keys.Resend):
		as, verb = "resend", "queued again"
		g.title = "Send " + n + " again?"
		explanation = "Unconfirmed parts are sent now. Any that had already arrived will arrive twice."
	default:
		as, verb = "discard", "discarded"
		g.title, g.confirmWord, g.needsReason = "Discard "+n+"?", "discard", true
		explanation = oneOrMany(list, "The alert will never be sent.", "The alerts will never be sent.")
	}
	g.lines = dialogText(list, func(v admin.Delivery) string { return fmt.Sprintf("%s  %s to %s", v.ID, v.Kind, v.Channel) }, explanation)
	g.onConfirm = p.submitWrite(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
		return applyToEach(list, verb, "alert", func(v admin.Delivery) error {
			_, err := p.svc.ResolveDelivery(ctx, admin.DeliveryAction{Action: a, ID: v.ID, As: as})
			return err
		})
	})
	return g
}

// applyToEach calls do for each element of list. If the relay refuses one, for example
// because another operator has already handled it, the rest are still tried. verb and the
// singular noun one are used in the summary.
func applyToEach[T any](list []T, verb, one string, do func(T) error) (result, error) {
	done, why := 0, error(nil)
	for _, v := range list {
		err := do(v)
		if err == nil {
			done++
			continue
		}
		why = cmp.Or(why, err)
		if admin.Kind(err) == "" { // no verdict from the relay, so the remaining calls would fail too
			break
		}
	}
	text := verb + " " + countOf(done, one)
	switch {
	case why == nil:
		return result{text: text}, nil
	case done == 0:
		return result{}, why
	}
	return result{}, fmt.Errorf("%v: %s of %d", why, text, len(list))
}

// testChannelDialog confirms sending a test alert. channel is the field's initial value.
func testChannelDialog(p pane, channel string) dialog {
	return dialog{
		title:  "Send a test alert?",
		lines:  []string{"The test is sent now, ignoring rules and quiet periods. It appears in this list."},
		fields: []formField{{label: "channel", value: channel, hint: "its name in the relay's settings", required: true}},
		onConfirm: p.submitWrite(func(ctx context.Context, a admin.Action, g dialog) (result, error) {
			r, err := p.svc.TestChannel(ctx, admin.ChannelAction{Action: a, Channel: g.fieldValue("channel")})
			return result{text: "test queued for " + joinNonEmpty(", ", r.Delivery.Channel, r.Delivery.To)}, err
		}),
	}
}
