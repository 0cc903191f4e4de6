package admin

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/admin/health"
)

// DeliveryReader has the reads that concern alert deliveries.
type DeliveryReader interface {
	// Deliveries lists alert deliveries, newest first.
	Deliveries(ctx context.Context, f DeliveryFilter) (Page[Delivery], error)
	// Delivery returns an alert delivery by its ID.
	Delivery(ctx context.Context, id string) (Delivery, error)
}

// DeliveryWriter has the writes that concern alert deliveries.
type DeliveryWriter interface {
	// ResolveDelivery applies the operator's decision to an alert delivery that failed
	// or may have arrived.
	ResolveDelivery(ctx context.Context, a DeliveryAction) (DeliveryResult, error)
	// TestChannel queues a test alert as an ordinary delivery. It requires a running
	// relay.
	TestChannel(ctx context.Context, a ChannelAction) (DeliveryResult, error)
}

// Delivery tracks the sending of one alert, or a group of similar alerts, to one
// channel.
type Delivery struct {
	ID        string    `json:"id"`
	Channel   string    `json:"channel"`
	To        string    `json:"to"` // the destination
	Kind      string    `json:"kind"`
	Subject   string    `json:"subject,omitempty"`
	Text      string    `json:"text"`   // only the start of the first line in lists
	Alerts    int64     `json:"alerts"` // number of alerts it covers
	State     string    `json:"state"`  // see store.DeliveryStates
	CreatedAt time.Time `json:"created_at"`
	NextAt    time.Time `json:"next_at,omitzero"`    // when a pending delivery is due
	StartedAt time.Time `json:"started_at,omitzero"` // start of the last attempt
	EndedAt   time.Time `json:"ended_at,omitzero"`   // when attempts stopped
	Attempts  int       `json:"attempts"`
	Parts     int       `json:"parts"`     // number of parts; 0 before the first attempt
	Confirmed []int     `json:"confirmed"` // the parts that the platform confirmed, numbered from 1
	Error     string    `json:"error,omitempty"`
}

// IsAbout reports whether d is the alert of c. Several conditions may share one.
func (d Delivery) IsAbout(c Condition) bool {
	return health.Condition{Kind: health.Lookup(c.ID), Subject: c.Subject}.HasAlert(d.Kind, d.Subject)
}

// DeliveryFilter selects alert deliveries, newest first.
type DeliveryFilter struct {
	Paging
	State   string    `json:"state,omitempty"`   // one of store.DeliveryStates; "" means all
	Channel string    `json:"channel,omitempty"` // exact match
	Since   time.Time `json:"since,omitzero"`    // created, tried or ended at or after this time
}

// DeliveryAction resolves an alert delivery. As is "delivered" to confirm that it
// arrived, "resend" to send its unconfirmed parts again, or "discard" to drop it.
type DeliveryAction struct {
	Action
	ID     string `json:"id"`
	As     string `json:"as"`
	DryRun bool   `json:"dry_run,omitempty"`
}

// ChannelAction sends a test alert to a channel.
type ChannelAction struct {
	Action
	Channel string `json:"channel"`
	DryRun  bool   `json:"dry_run,omitempty"`
}

// DeliveryResult is the result of a [DeliveryAction] or a [ChannelAction].
type DeliveryResult struct {
	Delivery Delivery `json:"delivery"` // after the action
	DryRun   bool     `json:"dry_run,omitempty"`
}

func (readOnly) ResolveDelivery(context.Context, DeliveryAction) (DeliveryResult, error) {
	return DeliveryResult{}, refuseWrite("resolve a delivery")
}

func (readOnly) TestChannel(context.Context, ChannelAction) (DeliveryResult, error) {
	return DeliveryResult{}, refuseWrite("test a channel")
}
