package relay

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"

	"github.com/agentmbx/agentmbx/relay/ratelimit"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Further limits for one client address, as multiples of Limits.EnrolPerMinute.
const (
	retryRateFactor  = 10   // requests that are served for pending and refused keys
	floodRateFactor  = 100  // challenge and enrol requests whose body is read; rotations that are verified
	rotateRateFactor = 1000 // rotate requests whose body is read
)

// AllowAddress counts a request against a client address. It returns an [*Error] if the
// address exceeds Limits.EnrolPerMinute.
func (r *Relay) AllowAddress(addr string) error {
	return r.countAddress(r.enrolRate, addr)
}

// AllowEnrolBody counts a challenge or enrol request before its body is read. It returns an
// [*Error] only for a flood. Call [Relay.AllowApplicant] once the key is known.
func (r *Relay) AllowEnrolBody(addr string) error {
	return r.countAddress(r.floodRate, addr)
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
	switch {
	case admitted: // counted apart from its earlier retries, so that an approval works at once
		return r.countAddress(r.enrolRate, addr+" admitted "+key)
	case retrying, err == nil && r.refusedKeys.Exhausted(k.String(), r.now()):
		if err := r.countAddress(r.enrolRate, addr+" retrying "+key); err != nil {
			return err
		}
		return r.countAddress(r.retryRate, addr)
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

// AllowRotationBody is like [Relay.AllowEnrolBody] for a rotation. Call [Relay.AllowRotation] once
// the body is read.
func (r *Relay) AllowRotationBody(addr string) error {
	return r.countAddress(r.rotateRate, addr)
}

// AllowRotation is like [Relay.AllowAddress] for a rotation. If the old key is not live, it returns
// the same refusal as [Relay.Rotate] from a snapshot, and leaves the address's limit to other
// requests. Older hosts repeat all their rotations after a new epoch.
func (r *Relay) AllowRotation(ctx context.Context, addr string, doc json.RawMessage) error {
	if len(doc) > 2*maxPublishedRecord { // no host repeats such a record, so leave parsing it to Rotate
		return r.AllowAddress(addr)
	}
	rot, err := wire.ParseUnverifiedRotation(doc)
	if err != nil || len(rot.Doc) > maxPublishedRecord {
		return r.AllowAddress(addr)
	}
	var link store.Rotation
	err = r.view(ctx, func(v store.Reader) (err error) {
		if link, err = nextLink(v, rot.OldPub, r.now()); err == errNoChains {
			return nil
		}
		return ignoreNotFound(err)
	})
	if err != nil {
		return err
	}
	if !bytes.Equal(link.Record, rot.Doc) { // a stored record has been verified already
		if err := r.countAddress(r.floodRate, addr+" rotating"); err != nil {
			return err
		}
		if _, err := wire.ParseRotation(doc); err != nil {
			return r.AllowAddress(addr)
		}
	}
	err = r.view(ctx, func(v store.Reader) error { _, err := r.planRotation(v, rot); return err })
	refusal, refused := errors.AsType[*Error](err)
	if refused && refusal.Kind == NotFound && refusal.Reason != wire.ReasonKeyRotated { // Rotate logs that reason
		return refusal
	}
	return r.AllowAddress(addr) // Rotate returns any other error
}

// countAddress counts a request, and returns an [*Error] if it exceeds the limit.
func (r *Relay) countAddress(l *ratelimit.Limiter, key string) error {
	now := r.now()
	if l.Allow(key, now) {
		return nil
	}
	return &Error{Kind: TooMany, Code: "RATE", Text: "too many calls from this address; try again in a minute", RetryAfter: l.ResetsIn(key, now)}
}
