package screens

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// newItems lists the items in target's queue. A zero sender means any sender.
func newItems(title string, target, sender admin.Host) kit.Screen {
	return kit.NewList(itemsSpec(title, target, sender), "")
}

// newAllItems lists the items of every queue.
func newAllItems(filter string) kit.Screen {
	spec := itemsSpec("Items", admin.Host{}, admin.Host{})
	row := spec.Row
	spec.Caption, spec.Summary, spec.Actions = "by target, in delivery order", nil, queuedItemActions()
	spec.Columns = slices.Insert(spec.Columns, 0, widget.Column{Title: "TO", IsName: true})
	spec.Row = func(e kit.Env, it admin.Item) widget.Row {
		return widget.Row{Cells: append([]string{hostName(it.TargetHost)}, row(e, it).Cells...)}
	}
	spec.Grammar.Fields = append(spec.Grammar.Fields, "to")
	return kit.NewList(spec, filter)
}

func queuedItemActions() []kit.Action[admin.Item] {
	return append(itemActions(), traceAction(messageID), kit.Copy(messageID))
}

func itemsSpec(title string, target, sender admin.Host) kit.ListSpec[admin.Item] {
	caption, empty := "queued items in delivery order", "nothing is queued"
	actions := queuedItemActions()
	if sender.Key.IsZero() {
		actions = append(actions, opens[admin.Item](keySenders, func() kit.Screen { return newSenders("senders", target, kit.Effect{Close: true}) }))
	} else {
		caption, empty = "only from "+hostName(sender), "nothing is queued from "+hostName(sender)
	}
	return kit.ListSpec[admin.Item]{
		Title: title, Caption: caption, Empty: empty, Open: newItem, Actions: actions, Summary: queueSummary(target),
		Columns: []widget.Column{
			{Title: "FROM", IsName: true},
			{Title: "AGE", AlignRight: true},
			{Title: "KIND"},
			{Title: "BYTES", AlignRight: true, Drop: 1},
			{Title: "EXPIRES", AlignRight: true, Drop: 3},
			{Title: "ID", IsName: true, Min: 26, Drop: 2},
		},
		ID: func(it admin.Item) string { return refID(it.ItemRef) },
		Row: func(e kit.Env, it admin.Item) widget.Row {
			return widget.Row{Cells: []string{hostName(it.Sender), e.Age(it.AcceptedAt), it.Kind, display.Size(it.Bytes), e.Ago(it.ExpiresAt), it.ID}}
		},
		Texts:   itemTexts,
		Grammar: kit.Grammar{Fields: []string{"kind", "from", "until"}, Kinds: []string{store.KindEnvelope, store.KindReceipt, store.KindExpired}},
		Fetch: func(e kit.Env, q kit.Query) kit.Fetch[admin.Item] {
			return func(ctx context.Context, p admin.Paging) (admin.Page[admin.Item], error) {
				from, to, err := routeKeys(ctx, e.Service, q)
				if err != nil {
					return admin.Page[admin.Item]{}, err
				}
				return e.Service.Items(ctx, admin.ItemFilter{Paging: p, Target: cmp.Or(target.Key, to), Sender: cmp.Or(from, sender.Key), Kind: q.Kind, OlderThan: q.Until})
			}
		},
	}
}

func messageID(it admin.Item) string { return it.ID }

// itemTexts returns the texts of an item that a filter searches.
func itemTexts(it admin.Item) []string {
	return []string{it.ID, fmt.Sprint(it.Seq), it.Sender.Name, it.Sender.Fingerprint, it.Sender.Key.String(), it.TargetHost.Fingerprint}
}

func refID(r relay.ItemRef) string { return fmt.Sprintf("%s/%d/%s", r.Target, r.Seq, r.ID) }

// newItem shows an item's metadata. The body is never shown.
func newItem(it admin.Item) kit.Screen {
	return kit.NewDetail(kit.DetailSpec[admin.Item]{
		Title: "item " + it.ID, Initial: &it, Removable: true, Actions: queuedItemActions(),
		Fetch: func(ctx context.Context, e kit.Env, _ string) (admin.Item, error) {
			return e.Service.Item(ctx, it.ItemRef)
		},
		Lines: func(e kit.Env, d kit.Detail[admin.Item]) []string {
			facts := append(e.Describer().Item(d.Value), fact("body", "never shown"))
			if d.Removed {
				facts = slices.Insert(facts, 0, alarmIf(true, "REMOVED", "acknowledged, expired, discarded, or released with a new sequence number; press t to trace it"))
			}
			return e.DrawFacts(facts)
		},
	})
}
