package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The deny list is one table of reversible bans. It holds the operator's denials and
// those from a hosted relay's issuer.

// SourceOperator is the source of the denials that Block and AddDenial add.
const SourceOperator = "operator"

// Sources of the denials that come from an issuer.
const (
	SourceIssuer     = "issuer"      // the issuer pushed the list
	SourceIssuerList = "issuer-list" // the relay fetched the list
)

const (
	// minDenialLife is the minimum duration of an issuer's denial, so that the denial
	// outlasts every token issued before it.
	minDenialLife = LongestSession + tokenLeeway
	// tokenLeeway is the clock skew that is tolerated when a token is verified.
	tokenLeeway = time.Minute
	// expiredDenialRetention is how long an expired denial is still listed.
	expiredDenialRetention = 24 * time.Hour
	// denyListRetention is the longest that an applied list's ID is kept. After that, a
	// replay counts as a late list.
	denyListRetention = 7 * 24 * time.Hour
	// denyBatch limits the entries in one transaction, because other writes wait for it.
	denyBatch = 500
	// maxDeniedEffects is the most keys of one denial that are reported individually. The
	// former keys of rotated hosts count towards it.
	maxDeniedEffects = 100
)

// checkNotDenied refuses a host that an active denial matches, and all hosts while the store
// may lack denials.
func (r *Relay) checkNotDenied(v store.Reader, key wire.PublicKey, clientID string, kind Kind) error {
	errPinned := r.checkPinnedStore(v)
	errMerged := r.gate.checkOpen(v)
	errDenied := checkNotDeniedAt(v, key, clientID, kind, r.now())
	return cmp.Or(errPinned, errMerged, errDenied)
}

func checkNotDeniedAt(v store.Reader, key wire.PublicKey, clientID string, kind Kind, now time.Time) error {
	d, err := v.Denied(key.Fingerprint(), clientID, now)
	if err != nil {
		return ignoreNotFound(err)
	}
	refusal := deniedError(kind, d.Reason)
	refusal.ByIssuer = isIssuerSource(d.Source)
	return refusal
}

func deniedError(kind Kind, reason string) *Error {
	return newError(kind, "DENIED", cmp.Or(wire.TruncateUTF16(reason, 200), "denied"))
}

// DenialSpec describes a denial of the hosts that match both HostFP and ClientID.
type DenialSpec struct {
	HostFP   string    // fingerprint of the host key, or "" for any
	ClientID string    // an account's credential, or "" for any
	Until    time.Time // zero means until it is removed
}

// Block denies a host until the given time, or until it is unblocked if that is zero,
// and ends its long polls. changed is false if the same block already exists.
func (r *Control) Block(ctx context.Context, key wire.PublicKey, until time.Time, act Action) (changed bool, err error) {
	if key.IsZero() {
		return false, fmt.Errorf("%w: a host key is required", ErrBadAction)
	}
	_, changed, err = r.denyHosts(ctx, "block", DenialSpec{HostFP: key.Fingerprint(), Until: until}, key, act)
	return changed, err
}

// AddDenial denies the hosts that match s and ends their long polls. changed is false
// if the same denial already exists.
func (r *Control) AddDenial(ctx context.Context, s DenialSpec, act Action) (added store.Denial, changed bool, err error) {
	if s.HostFP == "" && s.ClientID == "" {
		return added, false, fmt.Errorf("%w: a host fingerprint or a client ID is required", ErrBadAction)
	}
	if s.HostFP != "" {
		if s.HostFP, err = wire.ParseFingerprint(s.HostFP); err != nil {
			return added, false, fmt.Errorf("%w: host_fp: %w", ErrBadAction, err)
		}
	}
	if !ValidClientID(s.ClientID) && s.ClientID != "" {
		return added, false, fmt.Errorf("%w: a client ID must be 1 to %d printable characters", ErrBadAction, MaxClientID)
	}
	return r.denyHosts(ctx, "deny", s, wire.PublicKey{}, act)
}

// denyHosts adds an operator's denial, replacing the operator's active denials of the same
// host and credential, so that one Unblock lifts it. If the host has rotated, its new key
// gets a separate denial. Denied hosts are sent act.Reason. key is the host's key, or zero if
// it is unknown.
func (r *Control) denyHosts(ctx context.Context, op string, s DenialSpec, key wire.PublicKey, act Action) (put store.Denial, changed bool, err error) {
	if !s.Until.IsZero() {
		s.Until = store.Time(s.Until)
		if !s.Until.After(r.now()) {
			return put, false, fmt.Errorf("%w: a block must end in the future", ErrBadAction)
		}
	}
	err = r.runAdminAction(ctx, op, act, func(tx *txn, entry *actionEntry) (bool, error) {
		changed = false
		want := store.Denial{HostFP: s.HostFP, ClientID: s.ClientID, Reason: act.Reason, Source: SourceOperator, AddedAt: entry.at, Until: s.Until}
		fps, err := withSuccessors(tx, s.HostFP)
		if err != nil {
			return false, err
		}
		if !key.IsZero() { // withSuccessors does not follow published rotations
			current, err := CurrentKey(tx, key)
			if err != nil {
				return false, err
			}
			fps = slices.Compact(append(fps, current.Fingerprint()))
		}
		for i, fp := range fps {
			w := want
			w.HostFP = fp
			stored, added, err := tx.putOperatorDenial(w, entry)
			if err != nil {
				return false, err
			}
			if i == 0 {
				put = stored
			} else if added {
				entry.Denials = append(entry.Denials, newDenialEntry(w))
			}
			changed = changed || added
		}
		if !changed {
			return false, nil
		}
		entry.Denial = newDenialEntry(want)
		if key.IsZero() {
			return true, nil
		}
		e, err := tx.Enrolment(key)
		reported := err == nil && e.Live()
		if err := ignoreNotFound(err); err != nil {
			return false, err
		}
		entry.Host = &hostEntry{key, want.HostFP, e.Name}
		if reported {
			return true, nil
		}
		return true, tx.emitEffect(Effect{Kind: Denied, At: entry.at, Host: key}) // reportDenied skips hosts that are not enrolled
	})
	return put, changed && err == nil, err
}

// putOperatorDenial replaces the denials of the same host and credential, unless an
// equal one exists. It returns the denial that is then in force.
func (tx *txn) putOperatorDenial(want store.Denial, entry *actionEntry) (stored store.Denial, added bool, err error) {
	older, err := tx.operatorDenials(want, entry.at)
	if err != nil {
		return stored, false, err
	}
	if len(older) == 1 && older[0].Reason == want.Reason && older[0].Until.Equal(want.Until) {
		return older[0], false, nil
	}
	for _, o := range older {
		if err := tx.RemoveDenial(o.ID); err != nil {
			return stored, false, err
		}
		entry.Replaced = append(entry.Replaced, o.ID)
	}
	if err := tx.AddDenial(want); err != nil {
		return stored, false, err
	}
	if err := tx.DenialsNaming(want.HostFP, want.ClientID, func(o store.Denial) bool { stored = o; return false }); err != nil {
		return stored, false, err
	}
	return stored, true, tx.reportDenied(want)
}

// operatorDenials returns the operator's active denials with the same host and credential as want.
func (tx *txn) operatorDenials(want store.Denial, at time.Time) (list []store.Denial, err error) {
	err = tx.DenialsNaming(want.HostFP, want.ClientID, func(d store.Denial) bool {
		active := d.Until.IsZero() || d.Until.After(at)
		if active && d.Source == SourceOperator {
			list = append(list, d)
		}
		return true
	})
	return list, err
}

// MaxClientID is the maximum length of the ID of an account's credential.
const MaxClientID = 200

// ValidClientID reports whether s is 1 to [MaxClientID] printable characters, counted
// in UTF-16 code units as in a token.
func ValidClientID(s string) bool {
	return s != "" && wire.UTF16Len(s) <= MaxClientID && display.Printable(s) && !strings.ContainsRune(s, unicode.ReplacementChar)
}

// DenialRef identifies a denial by ID. HostFP and AddedAt are optional; if set, they
// must match too.
type DenialRef struct {
	ID      int64
	HostFP  string
	AddedAt time.Time
}

func (ref DenialRef) matches(d store.Denial) bool {
	sameHost := ref.HostFP == "" || ref.HostFP == d.HostFP
	sameTime := ref.AddedAt.IsZero() || ref.AddedAt.Equal(d.AddedAt)
	return d.ID == ref.ID && sameHost && sameTime
}

// Unblock removes a denial and returns it. It returns [store.ErrNotFound] if no denial
// matches ref.
func (r *Control) Unblock(ctx context.Context, ref DenialRef, act Action) (was store.Denial, err error) {
	id := ref.ID
	if id <= 0 || id == math.MaxInt64 {
		return was, fmt.Errorf("denial %d: %w", id, store.ErrNotFound)
	}
	err = r.runAdminAction(ctx, "unblock", act, func(tx *txn, entry *actionEntry) (bool, error) {
		var err error
		if was, err = tx.removeMatchingDenial(ref); err != nil {
			return false, fmt.Errorf("denial %d: %w", id, err)
		}
		if err := tx.recordLift(was, entry.at); err != nil {
			return false, err
		}
		e := Effect{Kind: Undenied, At: entry.at}
		if hosts, _, err := tx.hostsDeniedBy(was); err != nil {
			return false, err
		} else if len(hosts) > 0 {
			e.Host = hosts[0].Key
			entry.Host = &hostEntry{e.Host, e.Host.Fingerprint(), hosts[0].Name}
		}
		entry.Denial = newDenialEntry(was)
		return true, tx.emitEffect(e)
	})
	if err != nil {
		return store.Denial{}, err
	}
	return was, nil
}

// removeMatchingDenial removes and returns the denial that ref names, or returns store.ErrNotFound.
func (tx *txn) removeMatchingDenial(ref DenialRef) (store.Denial, error) {
	var found store.Denial
	if err := tx.Denials("", ref.ID+1, func(next store.Denial) bool { found = next; return false }); err != nil {
		return store.Denial{}, err
	}
	if !ref.matches(found) {
		return store.Denial{}, store.ErrNotFound
	}
	return found, tx.RemoveDenial(ref.ID)
}

// withSuccessors returns fp, followed by the current fingerprints of the hosts that have
// rotated away from it. An empty fp, which matches any host, is returned alone.
func withSuccessors(v store.Reader, fp string) (list []string, err error) {
	list = []string{fp}
	if fp == "" {
		return list, nil
	}
	hosts, err := v.ByFingerprint(fp, maxDeniedEffects)
	if err != nil {
		return nil, err
	}
	for _, e := range hosts {
		current, err := v.CurrentKey(e.Key)
		if err != nil {
			return nil, err
		}
		if current != e.Key {
			list = append(list, current.Fingerprint())
		}
	}
	return list, nil
}

// reportDenied notifies the observers and long polls of the hosts that a new denial
// matches. Above maxDeniedEffects keys, it emits a single effect that wakes all polls.
func (tx *txn) reportDenied(d store.Denial) error {
	hosts, more, err := tx.hostsDeniedBy(d)
	if err != nil {
		return err
	}
	if more {
		return tx.emitEffect(Effect{Kind: Denied, At: d.AddedAt, Count: maxDeniedEffects})
	}
	for _, e := range hosts {
		if err := tx.emitEffect(Effect{Kind: Denied, At: d.AddedAt, Host: e.Key}); err != nil {
			return err
		}
	}
	return nil
}

// hostsDeniedBy returns the live hosts that d matches, examining at most maxDeniedEffects
// keys. more reports whether there are further keys.
func (tx *txn) hostsDeniedBy(d store.Denial) (hosts []store.Enrolment, more bool, err error) {
	all, err := enrolmentsNamedBy(tx, d, maxDeniedEffects+1)
	more = len(all) > maxDeniedEffects
	if more {
		all = all[:maxDeniedEffects]
	}
	for _, e := range all {
		sameCredential := d.ClientID == "" || d.ClientID == e.ClientID
		if e.Live() && sameCredential {
			hosts = append(hosts, e)
		}
	}
	return hosts, more, err
}

// enrolmentsNamedBy returns up to limit enrolments with d's fingerprint or, if it has none, its
// client ID. They include revoked ones.
func enrolmentsNamedBy(v store.Reader, d store.Denial, limit int) ([]store.Enrolment, error) {
	if d.HostFP != "" {
		return v.ByFingerprint(d.HostFP, limit)
	}
	return v.ByClientID(d.ClientID, limit)
}

// errDenialsNotSaved rolls back a prune that must wait for saveExpiredDenials. That reads the
// whole deny table, so it runs only when there is something to prune.
var errDenialsNotSaved = errors.New("the expired denials are not saved yet")

// PruneDenials removes the denials that expired more than a day ago, and the records of
// deny lists that are too old to be applied again. It removes nothing after a clock jump,
// so that a denial applies again once the clock is corrected. After 20 seconds it leaves the
// rest to the next call, so that a backlog does not delay the next deny list.
func (r *Control) PruneDenials(ctx context.Context) (pruned int64, err error) {
	const timeLimit = 20 * time.Second
	began := r.now()
	now, err := r.sweepTime(ctx)
	if err != nil {
		return 0, err
	}
	ended, saved := now.Add(-expiredDenialRetention), false
	for {
		var n int64
		err := r.update(ctx, func(tx *txn) (err error) {
			if jump, err := r.clockWatch.currentJump(tx); jump != nil || err != nil {
				return err
			}
			if n, err = tx.PruneDenials(ended, now.Add(-minDenialLife), denyBatch); err != nil {
				return err
			}
			if n > 0 && !saved {
				return errDenialsNotSaved
			}
			tx.MarkRoutine()
			_, err = tx.ForgetDenyLists(now)
			return err
		})
		if errors.Is(err, errDenialsNotSaved) {
			if err := r.saveExpiredDenials(ctx, ended); err != nil {
				return 0, err
			}
			saved = true
			continue
		}
		pruned += n
		if err != nil || n < denyBatch || r.now().Sub(began).Abs() >= timeLimit {
			return pruned, err
		}
	}
}

// maxLoggedDenials is the most denials that one log entry lists.
const maxLoggedDenials = 50

type denialEntry struct {
	ID       int64     `json:"id,omitempty"`
	HostFP   string    `json:"host_fp,omitempty"`
	ClientID string    `json:"client_id,omitempty"`
	Reason   string    `json:"reason"`
	Source   string    `json:"source"`
	Until    time.Time `json:"until,omitzero"`
}

func newDenialEntry(d store.Denial) *denialEntry {
	return &denialEntry{d.ID, d.HostFP, d.ClientID, d.Reason, d.Source, d.Until}
}
