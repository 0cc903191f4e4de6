package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const listDeliveries = "deliveries"

// Deliveries implements [Service].
func (l *Local) Deliveries(ctx context.Context, f DeliveryFilter) (page Page[Delivery], err error) {
	if f.State != "" && !slices.Contains(store.DeliveryStates, f.State) {
		return page, fmt.Errorf("%w: state must be one of %s", ErrBadRequest, strings.Join(store.DeliveryStates, ", "))
	}
	if err := checkText("channel", f.Channel); err != nil {
		return page, err
	}
	return readList(ctx, l, f.Paging, listDeliveries, func(v *snapshot) rowSource[store.Delivery, Delivery] {
		return rowSource[store.Delivery, Delivery]{
			read: func(after cursor, each func(store.Delivery) bool) error {
				return v.Reader.Deliveries(f.State, resumeAfter(after, store.Delivery{ID: after.Name, CreatedAt: after.timestamp()}), each)
			},
			render: func(d store.Delivery) (Delivery, bool, error) {
				old := d.CreatedAt.Before(f.Since) && d.StartedAt.Before(f.Since) && d.EndedAt.Before(f.Since)
				return deliverySummary(d), !old && (f.Channel == "" || f.Channel == d.Channel), nil
			},
			cursorOf: func(d store.Delivery) cursor {
				return cursor{List: listDeliveries, Name: d.ID, At: d.CreatedAt.UnixMilli()}
			},
		}
	})
}

// maxListedText limits the length of each delivery's text in a list.
const maxListedText = 200

// deliverySummary returns d for a list, with only the start of its first line.
func deliverySummary(d store.Delivery) Delivery {
	line, _, _ := strings.Cut(d.Text, "\n")
	d.Text = wire.Cut(line, maxListedText)
	return deliveryView(d)
}

// Delivery implements [Service].
func (l *Local) Delivery(ctx context.Context, id string) (Delivery, error) {
	d, err := storeio.View(ctx, l.store, func(r store.Reader) (store.Delivery, error) { return r.Delivery(id) })
	if err != nil {
		return Delivery{}, translateNotFound(err, deliveryNotFound(id))
	}
	return deliveryView(d), nil
}

func deliveryNotFound(id string) error {
	return fmt.Errorf("%w: there is no alert delivery %.80q: see agentmbx relay admin alerts", ErrNotFound, id)
}

func deliveryView(d store.Delivery) Delivery {
	v := Delivery{
		ID: d.ID, Channel: d.Channel, To: d.To, Kind: d.Kind, Subject: d.Subject, Text: d.Text, Alerts: d.Alerts, State: d.State,
		CreatedAt: d.CreatedAt, NextAt: d.NextAt, StartedAt: d.StartedAt, EndedAt: d.EndedAt,
		Attempts: d.Attempts, Parts: d.Parts, Confirmed: []int{}, Error: d.Error,
	}
	for n := range d.Parts {
		if d.Confirmed>>n&1 == 1 {
			v.Confirmed = append(v.Confirmed, n+1)
		}
	}
	return v
}

// deliveryLogEntry is the relay log entry for an operator's action on an alert delivery.
type deliveryLogEntry struct {
	logHeader
	ID      string `json:"id"`
	Channel string `json:"channel"`
	Kind    string `json:"kind"`
	As      string `json:"as,omitempty"`  // the operator's verdict
	Was     string `json:"was,omitempty"` // the delivery's previous state
}

// ResolveDelivery implements [Service].
func (l *Local) ResolveDelivery(ctx context.Context, a DeliveryAction) (r DeliveryResult, err error) {
	if err := a.validate(reasonOptional); err != nil {
		return r, err
	}
	var d store.Delivery
	err = l.applyLogged(ctx, "resolve-delivery", a.Action, a.DryRun, func(tx store.Tx, now time.Time, h logHeader) (any, error) {
		was, err := tx.Delivery(a.ID)
		if err != nil {
			return nil, err
		}
		if a.As == string(delivery.AsResend) && l.o.Courier != nil { // without a dispatcher, the channels are unknown until the next start
			if err := l.o.Courier.Knows(was.Channel); err != nil {
				return nil, fmt.Errorf("resend %s: %w", was.ID, err)
			}
		}
		d, err = delivery.Resolve(tx, a.ID, delivery.Verdict(a.As), now)
		return deliveryLogEntry{h, d.ID, d.Channel, d.Kind, a.As, was.State}, err
	})
	if err != nil {
		return r, translateNotFound(err, deliveryNotFound(a.ID))
	}
	return DeliveryResult{deliveryView(d), a.DryRun}, nil
}

// TestChannel implements [Service].
func (l *Local) TestChannel(ctx context.Context, a ChannelAction) (DeliveryResult, error) {
	if err := a.validate(reasonOptional); err != nil {
		return DeliveryResult{}, err
	}
	if l.o.Courier == nil {
		return DeliveryResult{}, fmt.Errorf("test a channel: %w", relay.ErrDetached)
	}
	var d store.Delivery
	err := l.applyLogged(ctx, "test-channel", a.Action, a.DryRun, func(tx store.Tx, _ time.Time, h logHeader) (_ any, err error) {
		d, err = l.o.Courier.AddTest(capability.BackendTx(tx), a.Channel, a.Actor)
		return deliveryLogEntry{logHeader: h, ID: d.ID, Channel: d.Channel, Kind: d.Kind}, err
	})
	if err != nil {
		return DeliveryResult{}, err
	}
	return DeliveryResult{deliveryView(d), a.DryRun}, nil
}

// oldestUnresolved returns the delivery that has waited longest for the operator, or nil if
// none is waiting.
func oldestUnresolved(r store.Reader) (*store.Delivery, error) {
	d, err := r.WaitingDelivery()
	if errors.Is(err, store.ErrNotFound) {
		return nil, nil
	}
	return &d, err
}

// describeUnresolved describes the deliveries that need review or have failed.
func describeUnresolved(counts map[string]int64, since time.Time) string {
	var what []string
	if n := counts[store.DeliveryReview]; n > 0 {
		what = append(what, fmt.Sprintf("%d to review", n))
	}
	if n := counts[store.DeliveryFailed]; n > 0 {
		what = append(what, fmt.Sprintf("%d failed", n))
	}
	return fmt.Sprintf("unresolved alert deliveries: %s, the oldest since %s; see: agentmbx relay admin alerts", strings.Join(what, " and "), display.Time(since))
}
