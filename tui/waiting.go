package tui

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/charmbracelet/bubbles/key"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
)

// waiting is one thing that needs a person: an alert that may have arrived or could
// not be delivered, an event of evidence that can't be projected, a held item, or a
// refused push.
type waiting struct {
	admin.Quarantined
	alert *admin.Delivery
	event *evidence.Row
}

// Kinds of what waits outside of the relay's quarantine.
const (
	waitingAlert = "alert"
	waitingEvent = "event"
)

func alertWaits(d admin.Delivery) waiting {
	return waiting{Quarantined: admin.Quarantined{Kind: waitingAlert}, alert: &d}
}

func eventWaits(e evidence.Row) waiting {
	return waiting{Quarantined: admin.Quarantined{Kind: waitingEvent}, event: &e}
}

func (q waiting) id() string {
	switch {
	case q.alert != nil:
		return "alert " + q.alert.ID
	case q.event != nil:
		return "event " + eventID(*q.event)
	case q.Item != nil:
		return "held " + refID(q.Item.ItemRef)
	case q.Refusal != nil:
		return fmt.Sprintf("refused %d", q.Refusal.ID)
	}
	return q.Kind
}

// copied is what names it elsewhere.
func (q waiting) copied() string {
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

// actionKeys are the keys that do something to it.
func (q waiting) actionKeys() []key.Binding {
	switch {
	case q.alert != nil:
		return decisions(*q.alert)
	case q.event != nil:
		return []key.Binding{keys.Resend, keys.Discard}
	case q.Item != nil:
		return []key.Binding{keys.Release, keys.Discard}
	case q.Refusal != nil:
		return []key.Binding{keys.Dismiss}
	}
	return nil
}

// hint says which keys do something to it.
func (q waiting) hint() string {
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

// fetch reads what waits: alerts that may have arrived, those that failed, events that
// can't be projected, and what stands in the relay's quarantine. Hosts have to do with
// the last alone.
func (m quarantine) fetch() fetch[waiting] {
	svc, w, f := m.svc, m.words, admin.QuarantineFilter{Kind: cmp.Or(m.words.kind, m.state)}
	var parts []fetch[waiting]
	anyHost := w.from == "" && w.to == ""
	if (f.Kind == "" || f.Kind == waitingAlert) && anyHost {
		for _, state := range []string{store.DeliveryReview, store.DeliveryFailed} {
			parts = append(parts, func(ctx context.Context, p admin.Paging) (admin.Page[waiting], error) {
				page, err := svc.Deliveries(ctx, admin.DeliveryFilter{Paging: p, State: state})
				return pageAs(page, alertWaits), err
			})
		}
	}
	if (f.Kind == "" || f.Kind == waitingEvent) && anyHost && m.evidence {
		parts = append(parts, func(ctx context.Context, p admin.Paging) (admin.Page[waiting], error) {
			page, err := svc.Evidence(ctx, p)
			return pageAs(page, eventWaits), err
		})
	}
	if f.Kind == waitingAlert || f.Kind == waitingEvent {
		return inTurn(parts)
	}
	return inTurn(append(parts, func(ctx context.Context, p admin.Paging) (_ admin.Page[waiting], err error) {
		f := f
		f.Paging = p
		if w.from != "" {
			if f.Sender, err = theHost(ctx, svc, w.from); err != nil {
				return admin.Page[waiting]{}, err
			}
		}
		if w.to != "" {
			if f.Target, err = theHost(ctx, svc, w.to); err != nil {
				return admin.Page[waiting]{}, err
			}
		}
		page, err := svc.Quarantine(ctx, f)
		return pageAs(page, func(q admin.Quarantined) waiting { return waiting{Quarantined: q} }), err
	}))
}

// inTurn reads lists one after the other, as one. Where its next page begins is the
// number of a list and the place in it.
func inTurn[T any](lists []fetch[T]) fetch[T] {
	return func(ctx context.Context, p admin.Paging) (all admin.Page[T], err error) {
		number, after, _ := strings.Cut(p.After, " ")
		at, _ := strconv.Atoi(number) // "" is the first one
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

// pageAs is a page of the same things as something else.
func pageAs[A, B any](p admin.Page[A], as func(A) B) admin.Page[B] {
	q := admin.Page[B]{Next: p.Next, Looked: p.Looked}
	for _, v := range p.Items {
		q.Items = append(q.Items, as(v))
	}
	return q
}

// isMessage reports whether q is a message that can be traced.
func (q waiting) isMessage() bool { return q.Item != nil || q.Refusal != nil }

// searchable returns the texts that the filter searches: the cells, and the IDs in the
// detail view.
func (m quarantine) searchable(q waiting) []string {
	texts := m.row(q).cells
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

func (m quarantine) row(q waiting) tableRow {
	r := tableRow{cells: []string{q.Kind}}
	switch {
	case q.alert != nil:
		d := q.alert
		r.cells = []string{q.Kind, d.Kind, d.Channel, age(m.now, d.EndedAt), "", count(int64(d.Attempts)), "", d.State + ": " + d.Error, d.ID}
	case q.event != nil:
		e := q.event
		r.cells = []string{q.Kind, e.Event.Type, e.Event.Aggregate, age(m.now, eventSince(*e)), "", count(int64(e.Attempts)), "", e.Reason, eventID(*e)}
	case q.Item != nil && q.Item.Held != nil:
		it, held := q.Item, q.Item.Held
		r.cells = []string{q.Kind, hostName(it.Sender), hostName(it.TargetHost), age(m.now, held.At), due(m.now, it.ExpiresAt), "", held.Actor, held.Reason, it.ID}
	case q.Refusal != nil:
		f := q.Refusal
		r.cells = []string{q.Kind, orNone(f.Name), "", age(m.now, f.At), "", count(f.Count), "", f.Reason, f.ItemID}
	}
	return r
}
