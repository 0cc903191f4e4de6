package service

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Dispatcher sends alerts; see package admin/alert. It must be safe for
// concurrent use.
type Dispatcher interface {
	// Due reports whether Pass has work at the given time.
	Due(r store.Reader, at time.Time) (bool, error)
	// Pass creates alert deliveries and sends those that are due. It returns within minutes,
	// leaving the rest for the next call. A failed delivery is not an error.
	Pass(ctx context.Context) (detail string, err error)
	// AddTest queues a test message. It returns alert.ErrNoChannel for an unknown channel.
	AddTest(tx store.Tx, channel, actor string) (store.Delivery, error)
	// Knows returns alert.ErrNoChannel if the channel is not configured.
	Knows(channel string) error
}

// directDispatcher is a dispatcher that can also send alerts without the store.
type directDispatcher interface {
	// SendDirect sends an alert, and returns false if it must be called again.
	SendDirect(ctx context.Context, a store.Alert) (done bool)
	// FailingChannels returns the last error of each channel that does not work, by name.
	FailingChannels() map[string]string
	// UnconfirmedChannels returns the channels that have confirmed no alert to this process.
	UnconfirmedChannels() []string
	// Channels returns the names of the channels that get an alert.
	Channels(a store.Alert) []string
	// Notify tries once to send an alert to one channel.
	Notify(ctx context.Context, channel string, a store.Alert) (arrived bool)
}

var _ directDispatcher = (*alert.Dispatcher)(nil)

const listDeliveries = "deliveries"

// Deliveries implements [admin.API].
func (l *Local) Deliveries(ctx context.Context, f admin.DeliveryFilter) (page admin.Page[admin.Delivery], err error) {
	if f.State != "" && !slices.Contains(store.DeliveryStates, f.State) {
		return page, fmt.Errorf("%w: state must be one of %s", errkind.ErrBadRequest, strings.Join(store.DeliveryStates, ", "))
	}
	if err := checkText("channel", f.Channel); err != nil {
		return page, err
	}
	return l.readList(ctx, f.Paging, listDeliveries, func(snap *snapshot) rowSource[store.Delivery, admin.Delivery] {
		return rowSource[store.Delivery, admin.Delivery]{
			read: func(after cursor, each func(store.Delivery) bool) error {
				return snap.Reader.Deliveries(f.State, after.resumeAfter(store.Delivery{ID: after.Name, CreatedAt: after.timestamp()}), each)
			},
			render: func(d store.Delivery) (admin.Delivery, bool, error) {
				old := d.CreatedAt.Before(f.Since) && d.StartedAt.Before(f.Since) && d.EndedAt.Before(f.Since)
				onChannel := f.Channel == "" || f.Channel == d.Channel
				return deliverySummary(d), onChannel && !old, nil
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
func deliverySummary(d store.Delivery) admin.Delivery {
	line, _, _ := strings.Cut(d.Text, "\n")
	d.Text = wire.TruncateUTF16(line, maxListedText)
	return deliveryView(d)
}

// Delivery implements [admin.API].
func (l *Local) Delivery(ctx context.Context, id string) (admin.Delivery, error) {
	d, err := store.View(ctx, l.o.Store, func(r store.Reader) (store.Delivery, error) { return r.Delivery(id) })
	if err != nil {
		return admin.Delivery{}, translateNotFound(err, deliveryNotFound(id))
	}
	return deliveryView(d), nil
}

func deliveryNotFound(id string) error {
	return fmt.Errorf("%w: there is no alert delivery %.80q: see agentmbx relay admin alerts", errkind.ErrNotFound, id)
}

func deliveryView(d store.Delivery) admin.Delivery {
	view := admin.Delivery{
		ID: d.ID, Channel: d.Channel, To: d.To, Kind: d.Kind, Subject: d.Subject, Text: d.Text, Alerts: d.Alerts, State: d.State,
		CreatedAt: d.CreatedAt, NextAt: d.NextAt, StartedAt: d.StartedAt, EndedAt: d.EndedAt,
		Attempts: d.Attempts, Parts: d.Parts, Confirmed: []int{}, Error: d.Error,
	}
	for n := range d.Parts {
		if d.Confirmed>>n&1 == 1 {
			view.Confirmed = append(view.Confirmed, n+1)
		}
	}
	return view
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

// ResolveDelivery implements [admin.API].
func (l *Local) ResolveDelivery(ctx context.Context, a admin.DeliveryAction) (r admin.DeliveryResult, err error) {
	if err := a.Validate(reasonOptional); err != nil {
		return r, err
	}
	var d store.Delivery
	err = l.applyLogged(ctx, "resolve-delivery", a.Action, a.DryRun, func(tx store.Tx, now time.Time, h logHeader) (any, error) {
		was, err := tx.Delivery(a.ID)
		if err != nil {
			return nil, err
		}
		if a.As == string(alert.AsResend) && l.parts.Dispatcher != nil { // without a dispatcher, the channels are unknown until the next start
			if err := l.parts.Dispatcher.Knows(was.Channel); err != nil {
				return nil, fmt.Errorf("resend %s: %w", was.ID, err)
			}
		}
		d, err = alert.Resolve(tx, a.ID, alert.Verdict(a.As), now)
		return deliveryLogEntry{h, d.ID, d.Channel, d.Kind, a.As, was.State}, err
	})
	if err != nil {
		return r, translateNotFound(err, deliveryNotFound(a.ID))
	}
	return admin.DeliveryResult{Delivery: deliveryView(d), DryRun: a.DryRun}, nil
}

// TestChannel implements [admin.API].
func (l *Local) TestChannel(ctx context.Context, a admin.ChannelAction) (admin.DeliveryResult, error) {
	if err := a.Validate(reasonOptional); err != nil {
		return admin.DeliveryResult{}, err
	}
	if l.parts.Dispatcher == nil {
		return admin.DeliveryResult{}, fmt.Errorf("test a channel: %w", relay.ErrDetached)
	}
	var d store.Delivery
	err := l.applyLogged(ctx, "test-channel", a.Action, a.DryRun, func(tx store.Tx, _ time.Time, h logHeader) (_ any, err error) {
		d, err = l.parts.Dispatcher.AddTest(tx, a.Channel, a.Actor)
		return deliveryLogEntry{logHeader: h, ID: d.ID, Channel: d.Channel, Kind: d.Kind}, err
	})
	if err != nil {
		return admin.DeliveryResult{}, err
	}
	return admin.DeliveryResult{Delivery: deliveryView(d), DryRun: a.DryRun}, nil
}
