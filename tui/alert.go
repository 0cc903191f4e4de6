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
	"github.com/agentmbx/agentmbx/tui/internal/widget"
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
			return m.handleAlertKey(msg, m.value)
		},
		footer: func(m detailScreen[admin.Delivery]) (list []key.Binding) {
			if !m.removed {
				list = m.disableAllIfReadOnly(alertActionKeys(m.value)...)
			}
			return append(append(list, keys.Copy, keys.Back), widget.MovementKeys()...)
		},
	})
}

func alertID(d admin.Delivery) string { return d.ID }

// maxErrorLines fits the longest delivery error in the narrowest window.
const maxErrorLines = 9

func alertLines(m detailScreen[admin.Delivery], w, _ int) []string {
	d := m.value
	raised := formatTimeAndAge(m.now, d.CreatedAt)
	if d.Alerts > 1 {
		raised += ", the first of " + display.Count(d.Alerts) + " grouped alerts"
	}
	list := []detailRow{alertStateRow(m)}
	if !d.EndedAt.IsZero() {
		list = append(list, detailRow{label: "since", text: formatTimeAndAge(m.now, d.EndedAt)})
	}
	list = append(list,
		detailRow{label: "error", text: orNone(d.Error), maxLines: maxErrorLines},
		detailRow{label: "channel", text: d.Channel},
		detailRow{label: "to", text: orNone(d.To)},
		detailRow{label: "send started", text: formatTimeAndAge(m.now, d.StartedAt)},
		detailRow{label: "attempts", text: display.Count(d.Attempts)},
		detailRow{label: "parts", text: partsText(d)},
		detailRow{label: "kind", text: joinNonEmpty(", ", d.Kind, d.Subject)},
		detailRow{label: "raised", text: raised},
		detailRow{label: "id", text: d.ID},
	)
	lines := append(drawDetailRows(m.theme, list, w), "", m.theme.Heading(widget.Truncate("Text", w)))
	lines = append(lines, widget.WrapLines(strings.Split(d.Text, "\n"), w)...)
	if !m.loaded && !m.removed {
		lines = append(lines, m.theme.Faint(widget.Truncate("loading the rest …", w)))
	}
	return lines
}

// alertStateRow describes the alert's state and what the operator can do about it.
func alertStateRow(m detailScreen[admin.Delivery]) detailRow {
	if m.removed {
		return detailRow{label: "state", text: "REMOVED: it was delivered or discarded, and its record has expired", alarm: true}
	}
	switch d := m.value; d.State {
	case store.DeliveryReview:
		return detailRow{label: "state", text: d.State + ": it may have arrived. Check the channel around the time the send started, then mark it delivered (a) or resend it (s).", alarm: true}
	case store.DeliveryFailed:
		return detailRow{label: "state", text: d.State + ": retries have stopped. Fix the cause and resend it (s), or discard it (x).", alarm: true}
	case store.DeliveryPending:
		if d.NextAt.After(m.now) {
			return detailRow{label: "state", text: d.State + ": next attempt " + formatAgo(m.now, d.NextAt)}
		}
		return detailRow{label: "state", text: d.State + ": it will be sent as soon as the channel is free"}
	}
	return detailRow{label: "state", text: m.value.State}
}

// partsText describes which parts of an alert are confirmed as delivered.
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
