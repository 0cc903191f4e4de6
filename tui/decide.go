package tui

import (
	"context"
	"fmt"
	"strings"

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

// decide asks before something is done to alerts; msg is one of the keys for it.
func (p pane) decide(msg tea.KeyMsg, list []admin.Delivery) (pane, tea.Cmd) {
	if !key.Matches(msg, keys.Delivered, keys.Resend, keys.Discard) {
		return p, nil
	}
	for _, d := range list {
		if !key.Matches(msg, decisions(d)...) {
			return p, tell(undecided(d.State), nil)
		}
	}
	return p.ask(p.decisionDialog(msg, list))
}

// undecided says why nothing is to be decided that way.
func undecided(state string) string {
	switch state {
	case store.DeliveryPending:
		return "it will be sent automatically: send it now (s) or discard it (x)"
	case store.DeliverySending:
		return "it is being sent: check again in a minute"
	}
	return "it is " + state + ": no action is needed"
}

func (d env) decisionDialog(msg tea.KeyMsg, list []admin.Delivery) dialog {
	g := dialog{lines: append(firstOf(list, func(v admin.Delivery) string { return fmt.Sprintf("%s  %s to %s", v.ID, v.Kind, v.Channel) }), "")}
	n := counted(int64(len(list)), "alert")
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
	g.lines = append(g.lines, says)
	g.do = func(g dialog) tea.Cmd {
		a := admin.DeliveryAction{Action: d.action(strings.TrimSpace(g.why)), As: as}
		return act(func(ctx context.Context) (string, error) {
			return oneByOne(list, did, "alert", func(v admin.Delivery) error {
				a := a
				a.ID = v.ID
				_, err := d.svc.ResolveDelivery(ctx, a)
				return err
			})
		})
	}
	return g
}

// oneByOne does the same to all of a list, each by itself: one that somebody else
// settled meanwhile keeps none of the others back. one is what each of them is called.
func oneByOne[T any](list []T, did, one string, do func(T) error) (string, error) {
	done, why := 0, error(nil)
	for _, v := range list {
		err := do(v)
		if err == nil {
			done++
			continue
		}
		if why == nil {
			why = err
		}
		if admin.Kind(err) == "" { // no answer about this one: there is none about the next
			break
		}
	}
	text := did + " " + counted(int64(done), one)
	switch {
	case why == nil:
		return text, nil
	case done == 0:
		return "", why
	}
	return "", fmt.Errorf("%v: %s of %d", why, text, len(list))
}

const testedChannel = "channel"

// testDialog asks whether a test is to be sent; channel is what is filled in.
func (d env) testDialog(channel string) dialog {
	return dialog{
		title: "Send a test alert?",
		lines: []string{"The test is sent now, ignoring rules and quiet periods. It appears in this list."},
		extra: []field{{label: testedChannel, value: channel, hint: "its name in the relay's settings", must: true}},
		do: func(g dialog) tea.Cmd {
			a := admin.ChannelAction{Action: d.action(""), Channel: g.value(testedChannel)}
			return act(func(ctx context.Context) (string, error) {
				r, err := d.svc.TestChannel(ctx, a)
				return "test queued for " + strings.Join(nonEmpty(r.Delivery.Channel, r.Delivery.To), ", "), err
			})
		},
	}
}
