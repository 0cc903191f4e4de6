package relay

import "context"

// Deed is the former name of [Action].
//
// Deprecated: Use Action.
type Deed = Action

// Hop is the former name of [SignedHeaders].
//
// Deprecated: Use SignedHeaders.
type Hop = SignedHeaders

// EncKeyAnswer is the former name of [EncKeyResult].
//
// Deprecated: Use EncKeyResult.
type EncKeyAnswer = EncKeyResult

// AdInfo is the former name of [EncKeyInfo].
//
// Deprecated: Use EncKeyInfo.
type AdInfo = EncKeyInfo

// SweepReceipt is the former name of [SweepResult].
//
// Deprecated: Use SweepResult.
type SweepReceipt = SweepResult

// MaxDeedBytes is the former name of [MaxActionBytes].
//
// Deprecated: Use MaxActionBytes.
const MaxDeedBytes = MaxActionBytes

// NewKey is the former name of [NewKeySuffix].
//
// Deprecated: Use NewKeySuffix.
const NewKey = NewKeySuffix

// BeatEvery is the former name of [HeartbeatInterval].
//
// Deprecated: Use HeartbeatInterval.
const BeatEvery = HeartbeatInterval

// ErrBadDeed is the former name of [ErrBadAction].
//
// Deprecated: Use ErrBadAction.
var ErrBadDeed = ErrBadAction

// ErrKeyThere is the former name of [ErrKeyConflict].
//
// Deprecated: Use ErrKeyConflict.
var ErrKeyThere = ErrKeyConflict

// Beat is the former name of [Relay.WriteHeartbeat].
//
// Deprecated: Use WriteHeartbeat.
func (r *Relay) Beat(ctx context.Context) error { return r.WriteHeartbeat(ctx) }

// Fresh is the former name of [Relay.Writable].
//
// Deprecated: Use Writable.
func (r *Relay) Fresh() bool { return r.Writable() }

// Waiting is the former name of [Relay.QueuedBytes].
//
// Deprecated: Use QueuedBytes.
func (r *Relay) Waiting(ctx context.Context, caller Caller) (bytes int64, err error) {
	return r.QueuedBytes(ctx, caller)
}

// Came is the former name of [Relay.CountRequest].
//
// Deprecated: Use CountRequest.
func (r *Relay) Came(cloudflare bool) { r.CountRequest(cloudflare) }

// Deny is the former name of [Relay.ApplyDenyList].
//
// Deprecated: Use ApplyDenyList.
func (r *Relay) Deny(ctx context.Context, source, token string) (DenyResult, error) {
	return r.ApplyDenyList(ctx, source, token)
}

// ForAnyone is the former name of [Status.PublicProblems].
//
// Deprecated: Use PublicProblems.
func (s Status) ForAnyone() []string { return s.PublicProblems() }

// Access is the former name of [TokenGrant.Permission].
//
// Deprecated: Use Permission.
func (g TokenGrant) Access() string { return g.Permission() }
