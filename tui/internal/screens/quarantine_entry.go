package screens

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// quarantineEntry is anything that needs the operator's decision: an unconfirmed or failed alert,
// an evidence event that cannot be projected, a refused push, a held item, or a sender's held items.
type quarantineEntry struct {
	admin.Quarantined
	alert *admin.Delivery
	event *evidence.Row
	scan  string // the cursor at which the held items of a group were counted
}

// Kinds of entry that this screen lists in addition to the relay's own quarantine.
const (
	kindAlert = "alert"
	kindEvent = "event"
)

// isGroup reports whether q represents several held items of one sender. Item is the newest.
func (q quarantineEntry) isGroup() bool { return q.Item != nil && q.Count > 1 }

func (q quarantineEntry) heldAt() time.Time { return cmp.Or(q.Item.Held, &admin.Hold{}).At }

func (q quarantineEntry) rowID() string {
	switch {
	case q.alert != nil:
		return "alert " + q.alert.ID
	case q.event != nil:
		return "event " + eventID(*q.event)
	case q.isGroup():
		return "held " + q.Item.Sender.Key.String() + " " + q.scan
	case q.Item != nil:
		return refID(q.Item.ItemRef)
	case q.Refusal != nil:
		return fmt.Sprintf("refused %d", q.Refusal.ID)
	}
	return q.Kind
}

// messageID returns the ID of the one message that q is about, or "".
func (q quarantineEntry) messageID() string {
	switch {
	case q.Item != nil && !q.isGroup():
		return q.Item.ID
	case q.Refusal != nil:
		return q.Refusal.ItemID
	}
	return ""
}

// displayID returns the ID by which commands refer to the entry, or "" for a group.
func (q quarantineEntry) displayID() string {
	switch {
	case q.alert != nil:
		return q.alert.ID
	case q.event != nil:
		return eventID(*q.event)
	}
	return q.messageID()
}

func (q quarantineEntry) open() kit.Screen {
	switch {
	case q.alert != nil:
		return newAlert(*q.alert)
	case q.event != nil:
		return newEvent(*q.event)
	case q.isGroup():
		return newHeldItems(q.Item.Sender)
	case q.Item != nil:
		return newItem(*q.Item)
	case q.Refusal != nil:
		return newRefusal(*q.Refusal)
	}
	return nil
}

// searchTexts returns the IDs in the detail view, which the filter searches besides the cells.
func (q quarantineEntry) searchTexts() []string {
	switch {
	case q.event != nil:
		return []string{q.event.Event.ID.String()}
	case q.Item != nil:
		return itemTexts(*q.Item)
	case q.Refusal != nil:
		return []string{q.Refusal.Sender.Fingerprint(), q.Refusal.Sender.String()}
	}
	return nil
}

func quarantineRow(e kit.Env, q quarantineEntry) widget.Row {
	facts, cells := e.RowDescriber().Quarantined(q.Quarantined), []string{"", "", "", "", "", "", ""}
	switch {
	case q.alert != nil:
		d := q.alert
		cells = []string{d.Kind, d.Channel, "", e.Age(d.EndedAt), "", d.ID, d.State + ": " + d.Error}
	case q.event != nil:
		row := q.event
		cells = []string{row.Event.Type, "", "", e.Age(cmp.Or(row.ClaimedAt, row.Event.At)), "", eventID(*row), row.Reason}
	case q.isGroup():
		cells = []string{facts.Value("sender"), "", humanize.Comma(q.Count), e.Age(q.heldAt()), facts.Value("by"), "", facts.Value("reason")}
	case q.Item != nil:
		cells = []string{facts.Value("sender"), hostName(q.Item.TargetHost), "", e.Age(q.heldAt()), facts.Value("by"), q.Item.ID, facts.Value("reason")}
	case q.Refusal != nil:
		r := q.Refusal
		cells = []string{cmp.Or(r.Name, r.Sender.Fingerprint()), "", humanize.Comma(r.Count), e.Age(r.At), "", r.ItemID, r.Reason}
	}
	return widget.Row{Cells: append([]string{q.Kind}, cells...)}
}

// fetchQuarantine reads unconfirmed alerts, failed alerts, poison events, held items and refused
// pushes, in that order. Only the last two can match a filter by host.
func fetchQuarantine(e kit.Env, q kit.Query, kind string) kit.Fetch[quarantineEntry] {
	includes := func(k string) bool { return kind == "" || kind == k }
	byHost := q.From != "" || q.To != ""
	var parts []kit.Fetch[quarantineEntry]
	if includes(kindAlert) && !byHost {
		for _, state := range []string{store.DeliveryReview, store.DeliveryFailed} {
			parts = append(parts, kit.Convert(fetchAlerts(e, state), func(d admin.Delivery) quarantineEntry {
				return quarantineEntry{Quarantined: admin.Quarantined{Kind: kindAlert}, alert: &d}
			}))
		}
	}
	if includes(kindEvent) && !byHost && e.Status.Evidence != nil {
		parts = append(parts, kit.Convert(e.Service.Evidence, func(row evidence.Row) quarantineEntry {
			return quarantineEntry{Quarantined: admin.Quarantined{Kind: kindEvent}, event: &row}
		}))
	}
	switch {
	case !includes(admin.QuarantineHeld):
	case q.To == "" && len(q.Terms) == 0:
		parts = append(parts, fetchHeldBySender(e, q))
	default: // an action on a group would reach items that the filter hides
		parts = append(parts, fetchEntries(e, q, admin.QuarantineHeld))
	}
	if includes(admin.QuarantineRefused) {
		parts = append(parts, fetchEntries(e, q, admin.QuarantineRefused))
	}
	return kit.Concat(parts...)
}

// fetchEntries lists the held items or the refused pushes one by one.
func fetchEntries(e kit.Env, q kit.Query, kind string) kit.Fetch[quarantineEntry] {
	return kit.Convert(func(ctx context.Context, p admin.Paging) (none admin.Page[admin.Quarantined], err error) {
		f := admin.QuarantineFilter{Paging: p, Kind: kind}
		if f.Sender, f.Target, err = routeKeys(ctx, e.Service, q); err != nil {
			return none, err
		}
		return e.Service.Quarantine(ctx, f)
	}, func(v admin.Quarantined) quarantineEntry { return quarantineEntry{Quarantined: v} })
}

// maxGroupCalls limits the requests whose counts are added up. A sender with more held items than
// they reach has a further row.
const maxGroupCalls = 10

// fetchHeldBySender lists one entry for each sender of held items.
func fetchHeldBySender(e kit.Env, q kit.Query) kit.Fetch[quarantineEntry] {
	return func(ctx context.Context, p admin.Paging) (all admin.Page[quarantineEntry], err error) {
		f := admin.QuarantineFilter{Kind: admin.QuarantineHeld, BySender: true}
		if f.Sender, err = filterKey(ctx, e.Service, q.From); err != nil {
			return all, err
		}
		all.Next = p.After
		position := map[wire.PublicKey]int{}
		for range maxGroupCalls {
			f.Paging = admin.Paging{After: all.Next, Limit: admin.MaxPage}
			page, err := e.Service.Quarantine(ctx, f)
			if err != nil {
				return all, err
			}
			for _, v := range page.Items {
				if at, listed := position[v.Item.Sender.Key]; listed {
					all.Items[at].Count += max(1, v.Count)
					continue
				}
				v.Count, position[v.Item.Sender.Key] = max(1, v.Count), len(all.Items)
				all.Items = append(all.Items, quarantineEntry{Quarantined: v, scan: p.After})
			}
			if all.Next, all.Looked = page.Next, all.Looked+page.Looked; all.Next == "" {
				break
			}
		}
		return all, nil
	}
}
