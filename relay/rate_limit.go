package relay

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/ratelimit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Further limits for one client address, as multiples of Limits.EnrolPerMinute.
const (
	retryRateFactor  = 10   // requests that are served for pending and refused keys
	floodRateFactor  = 100  // challenge and enrol requests whose body is read; rotations that are verified
	rotateRateFactor = 1000 // rotate requests whose body is read
)

// rateLimits counts this process's requests. The goroutines of all requests use it, and so does
// SetLimits. Each limiter has its own lock.
type rateLimits struct {
	now func() time.Time

	push        *ratelimit.Limiter // by sender key
	enrol       *ratelimit.Limiter // by client address; see AllowApplicant
	retry       *ratelimit.Limiter // by client address
	flood       *ratelimit.Limiter // by client address
	rotate      *ratelimit.Limiter // by client address
	refusedKeys *ratelimit.Limiter // by key; spent for a minute after the authority refuses it
	tokenUses   *ratelimit.Limiter // by admin token; limits attempts to record its use

	accepting atomic.Bool // maintenance mode was off when a push last checked; see allowPush
}

// newRateLimits must be followed by setLimits.
func newRateLimits(now func() time.Time) *rateLimits {
	return &rateLimits{
		now:         now,
		push:        ratelimit.New(0, 0),
		enrol:       ratelimit.New(0, 0),
		retry:       ratelimit.New(0, 0),
		flood:       ratelimit.New(0, 0),
		rotate:      ratelimit.New(0, 0),
		refusedKeys: ratelimit.New(0, 0),
		tokenUses:   ratelimit.New(1, maxAdminTokens),
	}
}

func (l *rateLimits) setLimits(limits Limits) {
	keys := int(limits.RateKeys)
	l.push.SetLimits(int(limits.PushesPerMinute), keys)
	l.enrol.SetLimits(int(limits.EnrolPerMinute), keys)
	l.retry.SetLimits(int(limits.EnrolPerMinute*retryRateFactor), keys)
	l.rotate.SetLimits(int(limits.EnrolPerMinute*rotateRateFactor), keys)
	l.refusedKeys.SetLimits(1, keys)
	l.flood.SetLimits(int(limits.EnrolPerMinute*floodRateFactor), keys)
}

// allowPush counts a push against the sender's rate limit. A push that maintenance mode
// refuses does not count, so that retries leave the sender within its limit.
func (l *rateLimits) allowPush(ctx context.Context, st store.Store, from Caller) (bool, error) {
	if !l.accepting.Load() {
		if err := st.View(ctx, checkNotInMaintenance); err != nil {
			return false, storeError(err)
		}
		l.accepting.Store(true)
	}
	return l.allowHost(from), nil
}

// recheckMaintenance makes the next allowPush read the maintenance mode from the store.
func (l *rateLimits) recheckMaintenance() { l.accepting.Store(false) }

// errHostRate refuses a request other than a push that exceeds the push rate limit.
var errHostRate = newError(TooMany, "RATE", "too many requests from this host; try again in a minute")

// allowHost counts a request against a host's push rate limit.
func (l *rateLimits) allowHost(from Caller) bool {
	return l.push.Allow(string(from.Key[:]), l.now())
}

// allowJobSlots is allowHost for a host that changes the slots of a job link. It counts separately,
// so that a burst of jobs cannot hold up that host's mail.
func (l *rateLimits) allowJobSlots(from Caller) bool {
	return l.push.Allow("jobs "+string(from.Key[:]), l.now())
}

// hostResetsIn returns how long a host must wait once allowHost has refused it.
func (l *rateLimits) hostResetsIn(from Caller) time.Duration {
	return l.push.ResetsIn(string(from.Key[:]), l.now())
}

// moveHost passes a host's count to its new key.
func (l *rateLimits) moveHost(from, to wire.PublicKey) {
	l.push.Move(string(from[:]), string(to[:]), l.now())
}

// recordRefusedKey makes AllowApplicant treat a key as retrying for a minute.
func (l *rateLimits) recordRefusedKey(key wire.PublicKey) { l.refusedKeys.Allow(key.String(), l.now()) }

// allowTokenUse reports whether to record this use of an admin token.
func (l *rateLimits) allowTokenUse(id string, now time.Time) bool { return l.tokenUses.Allow(id, now) }

// countAddress counts a request, and returns an [*Error] if it exceeds the limit.
func (l *rateLimits) countAddress(limiter *ratelimit.Limiter, key string) error {
	now := l.now()
	if limiter.Allow(key, now) {
		return nil
	}
	return &Error{Kind: TooMany, Code: "RATE", Text: "too many calls from this address; try again in a minute", RetryAfter: limiter.ResetsIn(key, now)}
}

// AllowAddress counts a request against a client address. It returns an [*Error] if the
// address exceeds Limits.EnrolPerMinute.
func (r *Relay) AllowAddress(addr string) error {
	return r.rates.countAddress(r.rates.enrol, addr)
}

// AllowEnrolBody counts a challenge or enrol request before its body is read. It returns an
// [*Error] only for a flood. Call [Relay.AllowApplicant] once the key is known.
func (r *Relay) AllowEnrolBody(addr string) error {
	return r.rates.countAddress(r.rates.flood, addr)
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
		return r.rates.countAddress(r.rates.enrol, addr+" admitted "+key)
	case retrying, err == nil && r.rates.refusedKeys.Exhausted(k.String(), r.now()):
		if err := r.rates.countAddress(r.rates.enrol, addr+" retrying "+key); err != nil {
			return err
		}
		return r.rates.countAddress(r.rates.retry, addr)
	}
	errRate := r.AllowAddress(addr)
	return cmp.Or(errRate, err)
}

// classifyApplicant reports whether a key is admitted to a private relay, or else whether it
// is pending or refused.
func (r *Relay) classifyApplicant(v store.Reader, key wire.PublicKey) (admitted, retrying bool, err error) {
	approval, err := r.admission.needsApproval(v)
	errKey := r.checkMayEnrol(v, key)
	err = cmp.Or(errKey, err)
	if refusal, ok := errors.AsType[*Error](err); ok { // Enrol returns it
		return false, refusal.Kind == Forbidden, nil
	}
	private := approval || r.admission.hasSessions()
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
	return r.rates.countAddress(r.rates.rotate, addr)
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
		link, err = nextLink(v, rot.OldPub, r.now())
		return ignoreNotFound(err)
	})
	if err != nil {
		return err
	}
	if !bytes.Equal(link.Record, rot.Doc) { // a stored record has been verified already
		if err := r.rates.countAddress(r.rates.flood, addr+" rotating"); err != nil {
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
