package tui

import (
	"context"
	"fmt"

	"github.com/charmbracelet/bubbles/key"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
)

// newRefusal shows one refused push.
func newRefusal(p pane, r relay.Refusal) screen {
	itemID := func(r relay.Refusal) string { return r.ItemID }
	return newDetailScreen(p, detailSpec[relay.Refusal]{
		title: "refused push", initial: &r, removable: true, lines: refusalLines,
		actions: []rowAction[relay.Refusal]{{key: keys.Dismiss, dialog: dismissDialog}, traceAction(itemID), copyAction(itemID)},
		footer:  func(m detailScreen[relay.Refusal]) []key.Binding { return m.actionKeys(keys.Back) },
	})
}

func refusalLines(m detailScreen[relay.Refusal], w, _ int) []string {
	r := m.value
	var list []detailRow
	if m.removed {
		list = append(list, detailRow{label: "state", text: "dismissed and removed from the list"})
	}
	return drawDetailRows(m.theme, append(list, []detailRow{
		{label: "refused", text: formatTimeAndAge(m.now, r.At)},
		{label: "reason", text: r.Reason},
		{label: "count", text: display.Count(r.Count) + " from this sender for this reason; the last one is shown"},
		{label: "item", text: r.ItemID},
		{label: "from", text: orNone(r.Name)},
		{label: "fingerprint", text: r.Sender.Fingerprint()},
		{label: "key", text: r.Sender.String()},
		{},
		{label: "next step", text: "The sender received the error, and the item was not stored. To block the host, find it in Hosts (3)."},
	}...), w)
}

func dismissDialog(p pane, list []relay.Refusal) dialog {
	var ids []int64
	for _, r := range list {
		ids = append(ids, r.ID)
	}
	line := func(r relay.Refusal) string { return fmt.Sprintf("%s from %s: %s", r.ItemID, orNone(r.Name), r.Reason) }
	return dialog{
		title: "Dismiss " + countOf(len(list), "refused push") + "?",
		lines: dialogText(list, line, "This deletes only the record of the refusal. No mail is affected, and new refusals still appear."),
		onConfirm: p.submitWrite(func(ctx context.Context, a admin.Action, _ dialog) (result, error) {
			r, err := p.svc.Dismiss(ctx, admin.DismissAction{Action: a, IDs: ids})
			text := fmt.Sprintf("dismissed %d of %d", r.Dismissed, len(ids))
			if r.Dismissed < len(ids) {
				text += ": the others no longer exist"
			}
			return result{text: text}, err
		}),
	}
}
