package alert

import (
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Verdict is the operator's decision about a delivery.
type Verdict string

// The verdicts that Resolve accepts.
const (
	AsDelivered Verdict = "delivered" // it arrived
	AsResend    Verdict = "resend"    // send the unconfirmed parts now
	AsDiscard   Verdict = "discard"   // it is no longer needed
)

// Errors of Resolve, besides store.ErrNotFound.
var (
	ErrSending  = errors.New("currently being sent: try again in a minute")
	ErrResolved = errors.New("already resolved")
	ErrVerdict  = errors.New("invalid resolution")
)

// Resolve applies the operator's verdict to a delivery that needs review, has failed or is
// pending. A delivery that was never tried cannot be marked delivered. The caller logs the
// action in the same transaction.
func Resolve(tx store.Tx, id string, as Verdict, now time.Time) (store.Delivery, error) {
	d, err := tx.Delivery(id)
	if err != nil {
		return d, fmt.Errorf("delivery %.100q: %w", id, err)
	}
	now = now.UTC().Truncate(time.Millisecond)
	switch d.State {
	case store.DeliverySending:
		return d, fmt.Errorf("delivery %s: %w", d.ID, ErrSending)
	case store.DeliveryDelivered, store.DeliveryDiscarded:
		return d, fmt.Errorf("delivery %s: %w: %s since %s", d.ID, ErrResolved, d.State, d.EndedAt.Format(time.RFC3339))
	}
	d.NextAt, d.EndedAt = time.Time{}, now
	switch {
	case as == AsDelivered && awaitsFirstAttempt(d):
		return d, fmt.Errorf("delivery %s has not been sent yet: %w: use resend or discard", d.ID, ErrVerdict)
	case as == AsDelivered:
		d.State = store.DeliveryDelivered
	case as == AsDiscard:
		d.State = store.DeliveryDiscarded
	case as == AsResend: // confirmed parts are not sent again
		d.State, d.NextAt, d.EndedAt, d.StartedAt, d.Attempts, d.Error = store.DeliveryPending, now, time.Time{}, time.Time{}, 0, ""
		d.Asked = true
	default:
		return d, fmt.Errorf("%.100q: %w: use delivered, resend or discard", as, ErrVerdict)
	}
	return d, tx.PutDelivery(d)
}
