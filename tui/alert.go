package tui

import (
	"context"
	"fmt"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
)

// newAlert shows one alert delivery. Lists carry only the start of its text, so the
// screen loads the rest.
func newAlert(p pane, d admin.Delivery) screen {
	return newDetailScreen(p, detailSpec[admin.Delivery]{
		title: "alert " + d.ID, initial: &d, removable: true, lines: alertLines,
		fetch:   func(ctx context.Context, _ string) (admin.Delivery, error) { return p.svc.Delivery(ctx, d.ID) },
		actions: []rowAction[admin.Delivery]{copyAction(alertID)},
		onKey: func(m detailScreen[admin.Delivery], msg tea.KeyMsg) (pane, tea.Cmd) {
			if m.removed {
				return m.pane, nil
			}
			return m.decide(msg, m.value)
		},
		footer: func(m detailScreen[admin.Delivery]) (list []key.Binding) {
			if !m.removed {
				list = m.offAll(decisions(m.value)...)
			}
			return append(append(list, keys.Copy, keys.Back), moving()...)
		},
	})
}

func alertID(d admin.Delivery) string { return d.ID }

// errorRows is as much as the longest error takes in the narrowest window.
const errorRows = 9

func alertLines(m detailScreen[admin.Delivery], w, _ int) []string {
	d := m.value
	raised := when(m.now, d.CreatedAt)
	if d.Alerts > 1 {
		raised += ", the first of " + display.Count(d.Alerts) + " grouped alerts"
	}
	list := []fact{alertState(m)}
	if !d.EndedAt.IsZero() {
		list = append(list, fact{label: "since", text: when(m.now, d.EndedAt)})
	}
	list = append(list,
		fact{label: "error", text: orNone(d.Error), rows: errorRows},
		fact{label: "channel", text: d.Channel},
		fact{label: "to", text: orNone(d.To)},
		fact{label: "send started", text: when(m.now, d.StartedAt)},
		fact{label: "attempts", text: display.Count(d.Attempts)},
		fact{label: "parts", text: partsText(d)},
		fact{label: "kind", text: joinNonEmpty(", ", d.Kind, d.Subject)},
		fact{label: "raised", text: raised},
		fact{label: "id", text: d.ID},
	)
	lines := append(facts(m.look, list, w), "", m.look.heading(cut("Text", w)))
	lines = append(lines, wrapLines(strings.Split(d.Text, "\n"), w)...)
	if !m.loaded && !m.removed {
		lines = append(lines, m.look.faint(cut("loading the rest …", w)))
	}
	return lines
}

// alertState describes the alert's state and what the operator can do about it.
func alertState(m detailScreen[admin.Delivery]) fact {
	if m.removed {
		return fact{label: "state", text: "REMOVED: it was delivered or discarded, and its record has expired", alarm: true}
	}
	switch d := m.value; d.State {
	case store.DeliveryReview:
		return fact{label: "state", text: d.State + ": it may have arrived. Check the channel around the time the send started, then mark it delivered (a) or resend it (s).", alarm: true}
	case store.DeliveryFailed:
		return fact{label: "state", text: d.State + ": retries have stopped. Fix the cause and resend it (s), or discard it (x).", alarm: true}
	case store.DeliveryPending:
		if d.NextAt.After(m.now) {
			return fact{label: "state", text: d.State + ": next attempt " + ago(m.now, d.NextAt)}
		}
		return fact{label: "state", text: d.State + ": it will be sent as soon as the channel is free"}
	}
	return fact{label: "state", text: m.value.State}
}

// partsText is how many parts of an alert arrived, and which.
func partsText(d admin.Delivery) string {
	if d.Parts == 0 {
		return "nothing was sent yet"
	}
	s := fmt.Sprintf("%d of %d confirmed", len(d.Confirmed), d.Parts)
	if n := len(d.Confirmed); n > 0 && n < d.Parts {
		s += ": " + strings.Trim(fmt.Sprint(d.Confirmed), "[]")
	}
	return s
}
