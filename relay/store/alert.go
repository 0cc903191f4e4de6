package store

import "time"

// Alert is a notification for the operator. It is stored in the transaction that caused
// it, and kept until it is turned into deliveries or dropped.
type Alert struct {
	ID      int64 // assigned by the store, in increasing order
	At      time.Time
	Kind    string
	Subject string // a job, host or list, or ""; alerts with the same kind and subject are grouped
	Text    string // one line with hosts, counts and IDs; never message content
}

// States of an alert delivery.
const (
	DeliveryPending   = "pending"      // to be sent at NextAt
	DeliverySending   = "sending"      // an attempt began at StartedAt, and its result is not yet known
	DeliveryDelivered = "delivered"    // confirmed by the platform or the operator
	DeliveryFailed    = "failed"       // abandoned; the operator can resend it
	DeliveryReview    = "needs-review" // it may have arrived; the operator decides
	DeliveryDiscarded = "discarded"    // by the operator, or because the rules changed
)

// DeliveryStates lists every state of an alert delivery.
var DeliveryStates = []string{DeliveryPending, DeliverySending, DeliveryDelivered, DeliveryFailed, DeliveryReview, DeliveryDiscarded}

// DeliveryParts is the maximum number of parts in an alert delivery.
const DeliveryParts = 64

// Delivery tracks the sending of one alert, or a group of similar alerts, to one
// channel.
type Delivery struct {
	ID            string // unique, also across restores
	Channel       string
	To            string // the destination, without secrets
	Kind, Subject string
	Text          string // may have several lines
	Alerts        int64  // number of alerts it covers, at least 1
	State         string
	CreatedAt     time.Time
	NextAt        time.Time // when it is due; zero unless it is pending
	StartedAt     time.Time // start of the last attempt; zero before the first
	EndedAt       time.Time // when it became delivered, failed, needs-review or discarded; otherwise zero
	Attempts      int
	Parts         int    // number of parts; 0 before the first attempt
	Confirmed     uint64 // bit n is set if the platform confirmed part n
	Mark          string // opaque ID of the last attempt's destination, for comparison only
	Asked         bool   // requested by the operator, as a test or a resend
	Error         string // from the last attempt
}
