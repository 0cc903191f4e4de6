package relay

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/telemetry"
	"github.com/agentmbx/agentmbx/relay/ratelimit"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Options configures a [Relay].
type Options struct {
	Store     store.Store
	Key       wire.PrivateKey
	Version   string
	Limits    Limits
	Authority EnrolmentAuthority // an Issuer makes it a hosted relay
	Observers []Observer
	Log       *slog.Logger
	Now       func() time.Time // nil means time.Now
	// ChallengeLife is how long an enrolment challenge stays open; zero means
	// five minutes.
	ChallengeLife time.Duration
	// RequireApproval admits a new host only if the operator has approved or invited it.
	RequireApproval bool
	// Remember, if not nil, makes the relay also enforce the authority that the store
	// remembers. Call [Relay.SyncAuthority] before serving, and both it and
	// [Relay.BackfillApprovals] regularly afterwards.
	Remember *AuthorityState
	// RequireMerge refuses all hosts while the store is marked by [SetAwaitingMerge]. Set it if
	// there is an off-site record that will be merged.
	RequireMerge bool
}

// Relay applies the protocol's rules to one store. It is safe for concurrent use.
type Relay struct {
	store           *capability.Store // runs every transaction
	backend         store.Store
	key             wire.PrivateKey
	pub             wire.PublicKey
	detached        bool // see Detached
	version         string
	limits          atomic.Pointer[Limits]
	memory          atomic.Pointer[Memory]
	authority       EnrolmentAuthority
	issuer          Issuer // the authority of a hosted relay, or nil
	requireApproval bool
	authorityState  atomic.Pointer[AuthorityState]  // nil without Options.Remember
	approveAfter    atomic.Pointer[store.Enrolment] // the cursor of approveEnrolled; nil when it is done
	requireMerge    bool
	mergedEpoch     atomic.Pointer[string]   // see checkMerged
	pin             atomic.Pointer[storePin] // nil until PinStore
	pending         *pendingList
	observers       []Observer
	log             *slog.Logger
	clock           func() time.Time

	challenges  *challengeTable
	pushRate    *ratelimit.Limiter // by sender key
	enrolRate   *ratelimit.Limiter // by client address; see AllowApplicant
	retryRate   *ratelimit.Limiter // by client address
	floodRate   *ratelimit.Limiter // by client address
	rotateRate  *ratelimit.Limiter // by client address
	refusedKeys *ratelimit.Limiter // by key; spent for a minute after the authority refuses it
	tokenUses   *ratelimit.Limiter // by admin token; limits attempts to record its use
	polls       *pollTable
	versions    keyVersioner
	callers     callerCache
	queueEnds   versionedCache[wire.PublicKey, queueEnd]
	lookups     versionedCache[lookupID, cachedLookup]
	peersTags   versionedCache[wire.PublicKey, string]
	clockWatch  clockWatch
	fullQueues  fullQueues
	shortage    shortage // of memory
	overload    shortage // of time

	env        *telemetry.Env
	saving     sync.Mutex // held during a heartbeat, and while refusals are removed
	traffic    telemetry.Traffic
	proxy      telemetry.ProxyCounter
	refusals   telemetry.RefusalLog
	rejections telemetry.RejectionLog
	lastSeen   telemetry.LastSeen
	history    *telemetry.History

	uptime       atomic.Pointer[uptimeCursor] // nil before the first heartbeat
	lastServed   atomic.Int64                 // when a host's request was last admitted, in Unix milliseconds
	forgetAfter  atomic.Int64                 // a time.Duration
	forgetCursor atomic.Pointer[forgetCursor] // see findAbsentHosts

	started     time.Time
	startID     string       // see Info.StartID
	heartbeat   atomic.Int64 // time of the last stored heartbeat, in Unix milliseconds
	skew        atomic.Int64 // local clock minus the shared store's at that heartbeat, as a time.Duration
	outage      atomic.Int64 // when a heartbeat last failed because of a StoreProblem, Unix milliseconds
	accepting   atomic.Bool  // maintenance mode was off when a push last checked; see allowPush
	neededSpace atomic.Bool  // see HasNeededSpace
	storeLost   atomic.Bool  // the last check found the store moved or replaced
	awaitsMerge atomic.Bool  // as of the last Status
}

// New returns a running relay and writes its first heartbeat. o.Store must be bound to
// o.Key.
//
// If the store's last heartbeat is missing, more than 10 minutes old or more than a
// minute in the future, the store may be an older copy, and New rotates the epoch. An
// unnecessary rotation costs only repeated pushes and pulls, which are deduplicated; a
// missed one would lose mail.
//
// If o.Store is a [store.Shared], the relay joins it as a replica. New refuses a wrapper
// that hides the store's policies or replica state; see package store.
func New(ctx context.Context, o Options) (*Relay, error) {
	r := newRelay(o, false)
	var in store.Info
	err := r.store.View(ctx, func(v store.Reader) (err error) {
		if err := r.checkCapabilities(v); err != nil {
			return err
		}
		if in, err = v.Info(); err != nil || !r.env.SoleWriter {
			return err
		}
		if err := r.refusals.Load(v); err != nil {
			return err
		}
		return r.rejections.Load(v)
	})
	if err != nil {
		return nil, err
	}
	if in.RelayKey != r.pub {
		return nil, fmt.Errorf("the store belongs to relay key %s, not %s", in.RelayKey.Fingerprint(), r.pub.Fingerprint())
	}
	if r.Shared() {
		r.joinReplicas()
	}
	if _, err := r.writeCheckedHeartbeat(ctx, ActorStart); err != nil {
		return r, err
	}
	// Check again, because the first Update may have revealed an interface that View hides.
	if err := r.store.View(ctx, r.checkCapabilities); err != nil {
		return r, err
	}
	r.startApproval(ctx)
	return r, nil
}

// checkCapabilities refuses a store whose wrapper hides its policies, or hides that it is
// shared. The relay would then admit blocked hosts, or miss a failover.
func (r *Relay) checkCapabilities(v store.Reader) error {
	shared, errShared := r.hasReplicaState(v)
	if shared && !r.Shared() {
		return fmt.Errorf("store %T lacks store.Shared: %w", r.backend, capability.ErrHidden)
	}
	_, err := capability.Policies(v) // fails if stored policies are hidden
	return errors.Join(errShared, err)
}

// ErrDetached means that an operation requires a running relay, or the relay's key, and
// was called on a relay from [Detached].
var ErrDetached = errors.New("this requires a running relay")

// IsDetached reports whether r comes from [Detached].
func (r *Relay) IsDetached() bool { return r.detached }

// Detached returns a Relay for admin commands on a store that no relay is serving.
// Without o.Key, it supports only operations that sign nothing. It writes no heartbeat,
// which would make an old copy of a store look current. It does not sweep, because only
// [New] checks the clock against the last heartbeat.
func Detached(o Options) *Relay { return newRelay(o, true) }

func newRelay(o Options, detached bool) *Relay {
	if o.Now == nil {
		o.Now = time.Now
	}
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	o.ChallengeLife = cmp.Or(o.ChallengeLife, 5*time.Minute)
	var pub wire.PublicKey
	if (o.Key != wire.PrivateKey{}) {
		pub = o.Key.Public()
	}
	issuer, _ := o.Authority.(Issuer)
	r := &Relay{
		key: o.Key, pub: pub, store: capability.Open(o.Store), backend: o.Store, detached: detached, version: o.Version,
		authority: o.Authority, issuer: issuer, observers: o.Observers, log: o.Log, clock: o.Now,
		requireApproval: o.RequireApproval,
		requireMerge:    o.RequireMerge,
		challenges:      &challengeTable{lifetime: o.ChallengeLife, open: map[wire.PublicKey]challenge{}},
		pushRate:        ratelimit.New(int(o.Limits.PushesPerMinute), int(o.Limits.RateKeys)),
		enrolRate:       ratelimit.New(int(o.Limits.EnrolPerMinute), int(o.Limits.RateKeys)),
		retryRate:       ratelimit.New(0, 0), // SetLimits follows
		floodRate:       ratelimit.New(0, 0),
		rotateRate:      ratelimit.New(0, 0),
		refusedKeys:     ratelimit.New(0, 0),
		tokenUses:       ratelimit.New(1, maxAdminTokens),
		polls:           &pollTable{waiting: map[wire.PublicKey][]*Poll{}},
		started:         o.Now(),
	}
	r.pending = &pendingList{r: r, saves: ratelimit.New(pendingSaves, 1)}
	r.versions = keyVersionsOf(o.Store, r.Shared())
	if !r.Shared() {
		r.startID = rand.Text()
	}
	r.clockWatch.r, r.fullQueues.r = r, r
	r.authorityState.Store(o.Remember)
	r.connectTelemetry()
	r.SetLimits(o.Limits)
	return r
}

// lacksKey reports whether the relay cannot sign.
func (r *Relay) lacksKey() bool { return r.pub == wire.PublicKey{} }

func (r *Relay) now() time.Time { return storeio.Time(r.clock()) }

func (r *Relay) retentionPeriod() time.Duration {
	return time.Duration(r.limits.Load().RetentionDays) * 24 * time.Hour
}

// Limits returns the current limits.
func (r *Relay) Limits() Limits { return *r.limits.Load() }

// SetLimits replaces the limits of a running relay. Queued items and their expiry
// times, waiting polls, open challenges and rate counts are kept. Calls must not overlap.
func (r *Relay) SetLimits(l Limits) {
	if l.RotationsPerDay <= 0 {
		l.RotationsPerDay = DefaultLimits().RotationsPerDay
	}
	r.challenges.setLimit(int(l.OpenChallenges))
	r.pushRate.SetLimits(int(l.PushesPerMinute), int(l.RateKeys))
	r.enrolRate.SetLimits(int(l.EnrolPerMinute), int(l.RateKeys))
	r.retryRate.SetLimits(int(l.EnrolPerMinute*retryRateFactor), int(l.RateKeys))
	r.rotateRate.SetLimits(int(l.EnrolPerMinute*rotateRateFactor), int(l.RateKeys))
	r.refusedKeys.SetLimits(1, int(l.RateKeys))
	r.floodRate.SetLimits(int(l.EnrolPerMinute*floodRateFactor), int(l.RateKeys))
	r.polls.setLimits(int(l.PollsPerKey), int(l.Polls))
	r.lastSeen.SetLimit(int(l.Enrolments))
	if old := r.limits.Swap(&l); old != nil && *old != l {
		r.polls.WakeAll() // see PullQuery.WatchInfo
	}
}

// Key returns the relay's public key.
func (r *Relay) Key() wire.PublicKey { return r.pub }
