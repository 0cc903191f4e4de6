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
			{key: keys.Hold, dialog: pane.holdDialog, applies: func(it admin.Item) bool { return !held(it) }},
			{key: keys.Release, dialog: pane.releaseDialog, applies: held},
			{key: keys.Discard, dialog: pane.discardDialog, applies: held},
			traceAction(messageID), copyAction(messageID),
		},
		footer: func(m detailScreen[admin.Item]) []key.Binding { return m.actionKeys(keys.Back) },
	})
}

func messageID(it admin.Item) string { return it.ID }

func itemLines(m detailScreen[admin.Item], w, _ int) []string {
	it := m.value
	list := []fact{
		{label: "item", text: it.ID},
		{label: "kind", text: it.Kind},
		itemState(m),
		{label: "to", text: hostText(it.TargetHost)},
		{label: "from", text: hostText(it.Sender)},
	}
	if it.SenderHost != "" && it.SenderHost != it.Sender.Name {
		list = append(list, fact{label: "", text: "named " + it.SenderHost + " when it was pushed"})
	}
	list = append(list,
		fact{label: "sequence", text: fmt.Sprint(it.Seq)},
		fact{label: "size", text: size(it.Bytes) + "  (" + counted(it.Bytes, "byte") + ")"},
		fact{label: "sha256", text: it.Hash},
		fact{label: "accepted", text: when(m.now, it.AcceptedAt)},
		fact{label: "expires", text: when(m.now, it.ExpiresAt)},
	)
	if it.Held != nil {
		list = append(list,
			fact{label: "held", text: when(m.now, it.Held.At)},
			fact{label: "by", text: it.Held.Actor},
			fact{label: "reason", text: it.Held.Reason})
	}
	list = append(list, fact{}, fact{label: "body", text: "never shown"})
	return facts(m.look, list, w)
}

func itemState(m detailScreen[admin.Item]) fact {
	switch {
	case m.removed:
		return fact{label: "state", text: "REMOVED: acknowledged, expired, discarded, or released with a new sequence number; press t to trace it", alarm: true}
	case m.value.Held != nil:
		return fact{label: "state", text: "held: not delivered until it is released"}
	}
	return fact{label: "state", text: "queued"}
}

// hostText is a host by name and fingerprint.
func hostText(h admin.Host) string { return hostName(h) + "  " + h.Fingerprint }
