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

// decisions are the keys for what a person may say of an alert. That it arrived nobody
// can say of one that was never sent.
func decisions(d admin.Delivery) []key.Binding {
	switch {
	case d.State == store.DeliveryPending && d.Parts == 0:
		return []key.Binding{keys.Resend, keys.Discard}
	case d.State == store.DeliveryReview, d.State == store.DeliveryFailed, d.State == store.DeliveryPending:
		return []key.Binding{keys.Delivered, keys.Resend, keys.Discard}
	}
	return nil
}

// decide handles the keys that resolve an alert. It explains a key that does not apply.
func (p pane) decide(msg tea.KeyMsg, d admin.Delivery) (pane, tea.Cmd) {
	switch {
	case key.Matches(msg, decisions(d)...):
		return p.ask(p.decisionDialog(msg, []admin.Delivery{d}))
	case !key.Matches(msg, keys.Delivered, keys.Resend, keys.Discard):
		return p, nil
	case d.State == store.DeliveryPending:
		return p, tell("it will be sent automatically: send it now (s) or discard it (x)", nil)
	case d.State == store.DeliverySending:
		return p, tell("it is being sent: check again in a minute", nil)
	}
	return p, tell("it is "+d.State+": no action is needed", nil)
}

func (d env) decisionDialog(msg tea.KeyMsg, list []admin.Delivery) dialog {
	var g dialog
	n := counted(len(list), "alert")
	as, did, says := "", "", ""
	switch {
	case key.Matches(msg, keys.Delivered):
		as, did = "delivered", "confirmed"
		g.title = "Mark " + n + " as delivered?"
		says = theirs(list, "Confirm only if it arrived. It will not be sent again.", "Confirm only if they arrived. They will not be sent again.")
	case key.Matches(msg, keys.Resend):
		as, did = "resend", "queued again"
		g.title = "Send " + n + " again?"
		says = "Unconfirmed parts are sent now. Any that had already arrived will arrive twice."
	default:
		as, did = "discard", "discarded"
		g.title, g.word, g.reason = "Discard "+n+"?", "discard", true
		says = theirs(list, "The alert will never be sent.", "The alerts will never be sent.")
	}
	g.lines = dialogText(list, func(v admin.Delivery) string { return fmt.Sprintf("%s  %s to %s", v.ID, v.Kind, v.Channel) }, says)
	g.do = d.submit(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
		return oneByOne(list, did, "alert", func(v admin.Delivery) error {
			_, err := d.svc.ResolveDelivery(ctx, admin.DeliveryAction{Action: a, ID: v.ID, As: as})
			return err
		})
	})
	return g
}

// oneByOne does the same to all of a list, each by itself: one that somebody else
// settled meanwhile keeps none of the others back. one is what each of them is called.
func oneByOne[T any](list []T, did, one string, do func(T) error) (result, error) {
	done, why := 0, error(nil)
	for _, v := range list {
		err := do(v)
		if err == nil {
			done++
			continue
		}
		why = cmp.Or(why, err)
		if admin.Kind(err) == "" { // no answer about this one: there is none about the next
			break
		}
	}
	text := did + " " + counted(done, one)
	switch {
	case why == nil:
		return result{text: text}, nil
	case done == 0:
		return result{}, why
	}
	return result{}, fmt.Errorf("%v: %s of %d", why, text, len(list))
}

// testDialog asks whether a test is to be sent; channel is what is filled in.
func (d env) testDialog(channel string) dialog {
	return dialog{
		title: "Send a test alert?",
		lines: []string{"The test is sent now, ignoring rules and quiet periods. It appears in this list."},
		extra: []field{{label: "channel", value: channel, hint: "its name in the relay's settings", must: true}},
		do: d.submit(func(ctx context.Context, a admin.Action, g dialog) (result, error) {
			r, err := d.svc.TestChannel(ctx, admin.ChannelAction{Action: a, Channel: g.value("channel")})
			return result{text: "test queued for " + joinNonEmpty(", ", r.Delivery.Channel, r.Delivery.To)}, err
		}),
	}
}
