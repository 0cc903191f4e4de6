package tui

import (
	"context"
	"slices"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// alertStates are the filters that "o" cycles through. States that need the operator come first.
var alertStates = []string{"", store.DeliveryReview, store.DeliveryFailed, store.DeliveryPending, store.DeliverySending, store.DeliveryDelivered, store.DeliveryDiscarded}

func newAlerts(p pane, filter string) screen {
	spec := alertsSpec(p, "")
	spec.filter = filter
	return newListScreen(p, spec)
}

// alertsSpec lists the alert deliveries in a state, or all of them if state is empty.
func alertsSpec(p pane, state string) listSpec[admin.Delivery] {
	caption, empty := "all alerts, newest first", "no alerts yet: they are listed only once a channel is configured. For problems, see :conditions and the log (7)."
	if state != "" {
		caption, empty = "alerts in state "+state+", newest first", "no alerts in state "+state
	}
	return listSpec[admin.Delivery]{
		title: "Alerts", caption: caption, empty: empty, id: alertID, open: newAlert,
		columns: []widget.Column{
			{Title: "AGE", Width: 7, AlignRight: true},
			{Title: "STATE", Width: 12},
			{Title: "CHANNEL", Width: 12},
			{Title: "KIND", Width: 15, Drop: 1},
			{Title: "TRIES", Width: 5, AlignRight: true, Drop: 3},
			{Title: "TEXT"},
			{Title: "ERROR", Width: 30, Drop: 2},
			{Title: "ID", Width: 26, Drop: 4},
		},
		row: func(now time.Time, d admin.Delivery) widget.Row {
			return widget.Row{Alarm: d.State == store.DeliveryReview || d.State == store.DeliveryFailed,
				Cells: []string{formatAge(now, d.CreatedAt), d.State, d.Channel, d.Kind, display.Count(d.Attempts), d.Text, d.Error, d.ID}}
		},
		fetch: func(ctx context.Context, paging admin.Paging) (admin.Page[admin.Delivery], error) {
			return p.svc.Deliveries(ctx, admin.DeliveryFilter{Paging: paging, State: state})
		},
		actions: []rowAction[admin.Delivery]{copyAction(alertID)},
		views: []listView[admin.Delivery]{{key: keys.State, spec: func(p pane) listSpec[admin.Delivery] {
			return alertsSpec(p, nextAfter(state, alertStates...))
		}}},
		onKey: func(m listScreen[admin.Delivery], msg tea.KeyMsg) (pane, tea.Cmd) {
			switch d, ok := m.list.selectedRow(); {
			case key.Matches(msg, keys.Test):
				return m.openDialog(testChannelDialog(m.pane, d.Channel))
			case ok:
				return m.handleAlertKey(msg, d)
			}
			return m.pane, nil
		},
		footer: func(m listScreen[admin.Delivery]) []key.Binding {
			d, _ := m.list.selectedRow()
			return slices.Concat([]key.Binding{keys.Open}, m.disableAllIfReadOnly(alertActionKeys(d)...), []key.Binding{m.disableIfReadOnly(keys.Test), keys.State, keys.Filter, keys.Copy, keys.Back})
		},
	}
}
