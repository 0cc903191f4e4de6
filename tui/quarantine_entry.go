package tui

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/charmbracelet/bubbles/key"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// quarantineEntry is anything that needs the operator's decision: an unconfirmed or failed
// alert, an evidence event that cannot be projected, a held item or a refused push.
type quarantineEntry struct {
	admin.Quarantined
	alert *admin.Delivery
	event *evidence.Row
}

// Kinds of entry that this screen lists in addition to the relay's own quarantine.
const (
	kindAlert = "alert"
	kindEvent = "event"
)

func (q quarantineEntry) rowID() string {
	switch {
	case q.alert != nil:
		return "alert " + q.alert.ID
	case q.event != nil:
		return "event " + eventID(*q.event)
	case q.Item != nil:
		return refID(q.Item.ItemRef) // the form that result.remaining uses
	case q.Refusal != nil:
		return fmt.Sprintf("refused %d", q.Refusal.ID)
	}
	return q.Kind
}

// displayID returns the ID by which commands and other screens refer to the entry.
func (q quarantineEntry) displayID() string {
	switch {
	case q.alert != nil:
		return q.alert.ID
	case q.event != nil:
		return eventID(*q.event)
	case q.Item != nil:
		return q.Item.ID
	case q.Refusal != nil:
		return q.Refusal.ItemID
	}
	return ""
}

// actionKeys returns the action keys that apply to the entry.
func (q quarantineEntry) actionKeys() []key.Binding {
	switch {
	case q.alert != nil:
		return alertActionKeys(*q.alert)
	case q.event != nil:
		return []key.Binding{keys.Resend, keys.Discard}
	case q.Item != nil:
		return []key.Binding{keys.Release, keys.Discard}
	case q.Refusal != nil:
		return []key.Binding{keys.Dismiss}
	}
	return nil
}

// keysHint lists the action keys that apply to the entry.
func (q quarantineEntry) keysHint() string {
	switch {
	case q.alert != nil:
		return "keys for an alert: mark delivered (a), resend (s), discard (x)"
	case q.event != nil:
		return "keys for an event: resend (s), discard (x)"
	case q.Item != nil:
		return "keys for a held item: release (l), discard (x)"
	}
	return "a refused push is not stored, so it can only be dismissed (d)"
}

// fetchQuarantine reads unconfirmed alerts, failed alerts, poison events and the relay's
// quarantine, in that order. Only the last can match a filter by host.
func fetchQuarantine(m listScreen[quarantineEntry], kind string) fetchFunc[quarantineEntry] {
	includes := func(k string) bool {
		if m.query.from != "" || m.query.to != "" {
			return false
		}
		return kind == "" || kind == k
	}
	var parts []fetchFunc[quarantineEntry]
	if includes(kindAlert) {
		for _, state := range []string{store.DeliveryReview, store.DeliveryFailed} {
			parts = append(parts, func(ctx context.Context, p admin.Paging) (admin.Page[quarantineEntry], error) {
				page, err := m.svc.Deliveries(ctx, admin.DeliveryFilter{Paging: p, State: state})
				return mapPage(page, func(d admin.Delivery) quarantineEntry {
					return quarantineEntry{admin.Quarantined{Kind: kindAlert}, &d, nil}
				}), err
			})
		}
	}
	if includes(kindEvent) && m.hasEvidence {
		parts = append(parts, func(ctx context.Context, p admin.Paging) (admin.Page[quarantineEntry], error) {
			page, err := m.svc.Evidence(ctx, p)
			return mapPage(page, func(e evidence.Row) quarantineEntry {
				return quarantineEntry{admin.Quarantined{Kind: kindEvent}, nil, &e}
			}), err
		})
	}
	if kind == kindAlert || kind == kindEvent {
		return concatFetches(parts)
	}
	return concatFetches(append(parts, func(ctx context.Context, p admin.Paging) (none admin.Page[quarantineEntry], err error) {
		f := admin.QuarantineFilter{Paging: p, Kind: kind}
		if f.Sender, err = resolveOneHost(ctx, m.svc, m.query.from); err != nil {
			return none, err
		}
		if f.Target, err = resolveOneHost(ctx, m.svc, m.query.to); err != nil {
			return none, err
		}
		page, err := m.svc.Quarantine(ctx, f)
		return mapPage(page, func(q admin.Quarantined) quarantineEntry { return quarantineEntry{Quarantined: q} }), err
	}))
}

// concatFetches joins several paged lists into one. Its cursor is the index of a list, a
// space and that list's own cursor.
func concatFetches[T any](lists []fetchFunc[T]) fetchFunc[T] {
	return func(ctx context.Context, p admin.Paging) (all admin.Page[T], err error) {
		number, after, _ := strings.Cut(p.After, " ")
		at, _ := strconv.Atoi(number) // an empty cursor gives index 0
		for ; at < len(lists); at, after = at+1, "" {
			if len(all.Items) == p.Limit {
				all.Next = strconv.Itoa(at)
				return all, nil
			}
			page, err := lists[at](ctx, admin.Paging{After: after, Limit: p.Limit - len(all.Items)})
			if err != nil {
				return all, err
			}
			all.Items, all.Looked = append(all.Items, page.Items...), all.Looked+page.Looked
			if page.Next != "" {
				all.Next = strconv.Itoa(at) + " " + page.Next
				return all, nil
			}
		}
		return all, nil
	}
}

// mapPage converts the items of a page.
func mapPage[A, B any](p admin.Page[A], as func(A) B) admin.Page[B] {
	q := admin.Page[B]{Next: p.Next, Looked: p.Looked}
	for _, v := range p.Items {
		q.Items = append(q.Items, as(v))
	}
	return q
}

// isMessage reports whether q is a message that can be traced.
func (q quarantineEntry) isMessage() bool { return q.Item != nil || q.Refusal != nil }

// searchTexts returns the texts that the filter searches: the cells, and the IDs in the
// detail view.
func (q quarantineEntry) searchTexts(now time.Time) []string {
	texts := quarantineRow(now, q).Cells
	switch {
	case q.event != nil:
		return append(texts, q.event.Event.ID.String())
	case q.Item != nil:
		return append(texts, itemTexts(*q.Item)...)
	case q.Refusal != nil:
		return append(texts, q.Refusal.Sender.Fingerprint(), q.Refusal.Sender.String())
	}
	return texts
}

func quarantineRow(now time.Time, q quarantineEntry) widget.Row {
	r := widget.Row{Cells: []string{q.Kind}}
	switch {
	case q.alert != nil:
		d := q.alert
		r.Cells = []string{q.Kind, d.Kind, d.Channel, formatAge(now, d.EndedAt), "", display.Count(d.Attempts), "", d.State + ": " + d.Error, d.ID}
	case q.event != nil:
		e, since := q.event, q.event.ClaimedAt
		if since.IsZero() { // no attempt has started
			since = e.Event.At
		}
		r.Cells = []string{q.Kind, e.Event.Type, e.Event.Aggregate, formatAge(now, since), "", display.Count(e.Attempts), "", e.Reason, eventID(*e)}
	case q.Item != nil && q.Item.Held != nil:
		it, held := q.Item, q.Item.Held
		r.Cells = []string{q.Kind, hostName(it.Sender), hostName(it.TargetHost), formatAge(now, held.At), formatTimeLeft(now, it.ExpiresAt), "", held.Actor, held.Reason, it.ID}
	case q.Refusal != nil:
		f := q.Refusal
		r.Cells = []string{q.Kind, orNone(f.Name), "", formatAge(now, f.At), "", display.Count(f.Count), "", f.Reason, f.ItemID}
	}
	return r
}
