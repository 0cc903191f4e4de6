package relay

import (
	"cmp"
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Further limits for one client address, as multiples of Limits.EnrolPerMinute.
const (
	retryRateFactor = 10  // requests that are served for pending and refused keys
	floodRateFactor = 100 // challenge and enrol requests whose body is read
)

var errAddressRate = newError(TooMany, "RATE", "too many calls from this address; try again in a minute")

// AllowAddress counts a request against a client address. It returns an [*Error] if the
// address exceeds Limits.EnrolPerMinute.
func (r *Relay) AllowAddress(addr string) error {
	return rateError(r.enrolRate.Allow(addr, r.now()))
}

// AllowEnrolBody counts a challenge or enrol request before its body is read. It returns an
// [*Error] only for a flood. Call [Relay.AllowApplicant] once the key is known.
func (r *Relay) AllowEnrolBody(addr string) error {
	return rateError(r.floodRate.Allow(addr, r.now()))
}

// AllowApplicant is like [Relay.AllowAddress] for a challenge or enrol request that names a
// key. A key that is pending, refused, or admitted to a private relay has its own limit at
// that address. Hosts that retry all the time therefore leave the address's limit to new ones.
func (r *Relay) AllowApplicant(ctx context.Context, addr, key string) error {
	k, err := wire.ParsePublicKey(key)
	if err != nil {
		return r.AllowAddress(addr)
	}
	var admitted, retrying bool
	err = r.view(ctx, func(v store.Reader) (err error) {
		admitted, retrying, err = r.classifyApplicant(v, k)
		return err
	})
	now := r.now()
	switch {
	case admitted: // counted apart from its earlier retries, so that an approval works at once
		return rateError(r.enrolRate.Allow(addr+" admitted "+key, now))
	case retrying, err == nil && r.refusedKeys.Exhausted(k.String(), now):
		return rateError(r.enrolRate.Allow(addr+" retrying "+key, now) && r.retryRate.Allow(addr, now))
	}
	errRate := r.AllowAddress(addr)
	return cmp.Or(errRate, err)
}

// classifyApplicant reports whether a key is admitted to a private relay, or else whether it
// is pending or refused.
func (r *Relay) classifyApplicant(v store.Reader, key wire.PublicKey) (admitted, retrying bool, err error) {
	approval, err := r.needsApproval(v)
	errKey := r.checkMayEnrol(v, key)
	err = cmp.Or(errKey, err)
	if refusal, ok := errors.AsType[*Error](err); ok { // Enrol returns it
		return false, refusal.Kind == Forbidden, nil
	}
	private := approval || r.hasSessions()
	if err != nil || !private {
		return false, false, err
	}
	e, errEnrolment := v.Enrolment(key)
	a, err := readAdmission(v, key)
	if err := cmp.Or(ignoreNotFound(errEnrolment), err); err != nil {
		return false, false, err
	}
	if e.Key == key || a.State == StateApproved {
		return true, false, nil
	}
	retrying, err = r.pending.containsKey(v, key)
	return false, retrying, err
}

func rateError(allowed bool) error {
	if allowed {
		return nil
	}
	return errAddressRate
}
