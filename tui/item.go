package tui

import (
	"context"
	"fmt"

	"github.com/charmbracelet/bubbles/key"

	"github.com/agentmbx/agentmbx/admin"
)

// newItem shows an item's metadata. The body is never shown.
func newItem(p pane, it admin.Item) screen {
	held := func(it admin.Item) bool { return it.Held != nil }
	return newDetailScreen(p, detailSpec[admin.Item]{
		title: "item " + it.ID, id: refID(it.ItemRef), initial: &it, removable: true, lines: itemLines,
		fetch: func(ctx context.Context, _ string) (admin.Item, error) { return p.svc.Item(ctx, it.ItemRef) },
		actions: []rowAction[admin.Item]{
			{key: keys.Hold, dialog: holdDialog, applies: func(it admin.Item) bool { return !held(it) }},
			{key: keys.Release, dialog: releaseDialog, applies: held},
			{key: keys.Discard, dialog: discardDialog, applies: held},
			traceAction(messageID), copyAction(messageID),
		},
		footer: func(m detailScreen[admin.Item]) []key.Binding { return m.actionKeys(keys.Back) },
	})
}

func messageID(it admin.Item) string { return it.ID }

func itemLines(m detailScreen[admin.Item], w, _ int) []string {
	it := m.value
	list := []detailRow{
		{label: "item", text: it.ID},
		{label: "kind", text: it.Kind},
		itemStateRow(m),
		{label: "to", text: hostText(it.TargetHost)},
		{label: "from", text: hostText(it.Sender)},
	}
	if it.SenderHost != "" && it.SenderHost != it.Sender.Name {
		list = append(list, detailRow{label: "", text: "named " + it.SenderHost + " when it was pushed"})
	}
	list = append(list,
		detailRow{label: "sequence", text: fmt.Sprint(it.Seq)},
		detailRow{label: "size", text: formatSize(it.Bytes) + "  (" + countOf(it.Bytes, "byte") + ")"},
		detailRow{label: "sha256", text: it.Hash},
		detailRow{label: "accepted", text: formatTimeAndAge(m.now, it.AcceptedAt)},
		detailRow{label: "expires", text: formatTimeAndAge(m.now, it.ExpiresAt)},
	)
	if it.Held != nil {
		list = append(list,
			detailRow{label: "held", text: formatTimeAndAge(m.now, it.Held.At)},
			detailRow{label: "by", text: it.Held.Actor},
			detailRow{label: "reason", text: it.Held.Reason})
	}
	list = append(list, detailRow{}, detailRow{label: "body", text: "never shown"})
	return drawDetailRows(m.theme, list, w)
}

func itemStateRow(m detailScreen[admin.Item]) detailRow {
	switch {
	case m.removed:
		return detailRow{label: "state", text: "REMOVED: acknowledged, expired, discarded, or released with a new sequence number; press t to trace it", alarm: true}
	case m.value.Held != nil:
		return detailRow{label: "state", text: "held: not delivered until it is released"}
	}
	return detailRow{label: "state", text: "queued"}
}

func hostText(h admin.Host) string { return hostName(h) + "  " + h.Fingerprint }
