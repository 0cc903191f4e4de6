package relay

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// denialHistory is what issuerDenied cannot read from the deny table. Its JSON is a stored format.
type denialHistory struct {
	// Expired is a copy of the host's denial, made before that was pruned.
	Expired *denialEntry `json:"expired,omitempty"`
	// ReadmittedAt is when the host enrolled after a denial. A restore keeps denials and
	// policies, but can lose that enrolment.
	ReadmittedAt time.Time `json:"readmitted_at,omitzero"`
}

// issuerDenied reports whether the issuer has denied e, and the host has not enrolled since. The
// denial may have expired. It is false for a revoked host, for a host without an account, and for
// denials that the operator added or lifted.
func issuerDenied(v store.Reader, e store.Enrolment, now time.Time) (bool, error) {
	d, err := findIssuerDenial(v, e, now)
	return d != nil, err
}

// findIssuerDenial returns the denial that makes issuerDenied true, or nil.
func findIssuerDenial(v store.Reader, e store.Enrolment, now time.Time) (*denialEntry, error) {
	if !e.Live() || e.Account == "" {
		return nil, nil
	}
	history, _, errHistory := readPolicy[denialHistory](v, state.PolicyDenialHistory, e.Key.String())
	current, errCurrent := issuerDenialsOf(v, e)
	former, errFormer := denialsBeforeRotation(v, e, now)
	if err := cmp.Or(errHistory, errCurrent, errFormer); err != nil {
		return nil, err
	}
	var candidates []*denialEntry
	for _, d := range slices.Concat(current, former) {
		if !d.AddedAt.Before(unlessFuture(history.ReadmittedAt, now)) {
			candidates = append(candidates, newDenialEntry(d))
		}
	}
	if history.Expired != nil {
		candidates = append(candidates, history.Expired)
	}
	for _, d := range candidates {
		if d.Until.IsZero() || d.Until.After(now) {
			return d, nil
		}
		if e.SessionEnds.After(d.Until) { // a denial outlasts every session that began before it
			continue
		}
		lift, err := readLift(v, d.HostFP, d.ClientID, now)
		if err != nil {
			return nil, err
		}
		if lift.At.Before(d.Until) {
			return d, nil
		}
	}
	return nil, nil
}

// unlessFuture returns t, or the zero time if a clock that was ahead recorded it.
func unlessFuture(t, now time.Time) time.Time {
	if t.After(now.Add(tokenLeeway)) {
		return time.Time{}
	}
	return t
}

func isIssuerSource(source string) bool { return source == SourceIssuer || source == SourceIssuerList }

// issuerDenialsOf returns the issuer's newest denials that match e, including expired ones.
func issuerDenialsOf(v store.Reader, e store.Enrolment) (list []store.Denial, err error) {
	fp := e.Key.Fingerprint()
	if _, err := v.Denied(fp, e.ClientID, time.Unix(0, 0)); err != nil { // one lookup for most hosts
		return nil, ignoreNotFound(err)
	}
	collect := func(d store.Denial) bool {
		if isIssuerSource(d.Source) {
			list = append(list, d)
		}
		return len(list) < maxDeniedEffects
	}
	if err := v.DenialsNaming(fp, "", collect); err != nil || e.ClientID == "" {
		return list, err
	}
	errBoth := v.DenialsNaming(fp, e.ClientID, collect)
	errClient := v.DenialsNaming("", e.ClientID, collect)
	return list, cmp.Or(errBoth, errClient)
}

// denialsBeforeRotation returns the issuer's denials that expired before e's host rotated without
// a session. A denial that was added after a rotation names the new key too.
func denialsBeforeRotation(v store.Reader, e store.Enrolment, now time.Time) (list []store.Denial, err error) {
	if e.SessionEnds.After(now) {
		return nil, nil
	}
	keys, err := v.RotatedFrom(e.Key, maxDeniedEffects)
	if err != nil {
		return nil, err
	}
	store.PrefetchEach(v, keys, func(key wire.PublicKey) {
		if former, err := v.Enrolment(key); err == nil && !former.RevokedAt.Before(e.SessionEnds) {
			_, _ = issuerDenialsOf(v, former)
		}
	})
	for _, key := range keys {
		former, err := v.Enrolment(key)
		if err != nil || former.RevokedAt.Before(e.SessionEnds) {
			return list, ignoreNotFound(err)
		}
		denials, err := issuerDenialsOf(v, former)
		if err != nil {
			return nil, err
		}
		for _, d := range denials {
			if !d.Until.IsZero() && !d.Until.After(former.RevokedAt) {
				list = append(list, d)
			}
		}
	}
	return list, nil
}

// isReadmission reports whether enrolling with clientID ends the issuer's denial of was.
func isReadmission(v store.Reader, was store.Enrolment, clientID string, now time.Time) (bool, error) {
	if was.ClientID == clientID && was.SessionEnds.After(now) {
		return false, nil
	}
	return issuerDenied(v, was, now)
}

// recordReadmission records that a host which the issuer had denied has enrolled as e.
func (tx *txn) recordReadmission(was, e store.Enrolment) error {
	now := tx.r.now()
	if readmitted, err := isReadmission(tx, was, e.ClientID, now); err != nil || !readmitted {
		return err
	}
	return tx.setPolicy(state.PolicyDenialHistory, e.Key.String(), denialHistory{ReadmittedAt: now})
}

// readmittedAfter reports whether a host that an entry names was readmitted after the entry's end.
func readmittedAfter(v store.Reader, entry DenyEntry) (bool, error) {
	named, err := enrolmentsNamedBy(v, store.Denial{HostFP: entry.HostFP, ClientID: entry.ClientID}, maxDeniedEffects)
	if err != nil {
		return false, err
	}
	for _, e := range named {
		key, err := v.CurrentKey(e.Key)
		if err != nil {
			return false, err
		}
		history, _, err := readPolicy[denialHistory](v, state.PolicyDenialHistory, key.String())
		if err != nil {
			return false, err
		}
		if !history.ReadmittedAt.Before(entry.Until) {
			return true, nil
		}
	}
	return false, nil
}

// saveExpiredDenials copies the issuer's denials that ended before the given time into the
// histories of the hosts that have not enrolled since.
func (r *Control) saveExpiredDenials(ctx context.Context, ended time.Time) error {
	var keys []wire.PublicKey
	if err := r.view(ctx, func(v store.Reader) (err error) {
		keys, err = keysWithExpiredDenials(v, ended)
		return err
	}); err != nil {
		return err
	}
	for batch := range slices.Chunk(keys, r.batchSize(maxDeniedEffects)) {
		if err := r.update(ctx, func(tx *txn) error {
			for _, key := range batch {
				if err := tx.saveExpiredDenial(key); err != nil {
					return err
				}
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// keysWithExpiredDenials returns the keys whose sessions ended no later than an issuer's denial
// that names them, and that itself ended before the given time.
func keysWithExpiredDenials(v store.Reader, ended time.Time) (keys []wire.PublicKey, err error) {
	var expired []store.Denial
	if err := v.Denials("", 0, func(d store.Denial) bool {
		if isIssuerSource(d.Source) && !d.Until.IsZero() && d.Until.Before(ended) {
			expired = append(expired, d)
		}
		return true
	}); err != nil {
		return nil, err
	}
	seen := map[wire.PublicKey]bool{}
	for _, d := range expired {
		named, err := enrolmentsNamedBy(v, d, math.MaxInt)
		if err != nil {
			return nil, err
		}
		for _, e := range named {
			if !seen[e.Key] && !e.SessionEnds.After(d.Until) {
				keys, seen[e.Key] = append(keys, e.Key), true
			}
		}
	}
	return keys, nil
}

// saveExpiredDenial copies the expired denial of the host that has or had key, if it has one.
func (tx *txn) saveExpiredDenial(key wire.PublicKey) error {
	key, err := tx.CurrentKey(key)
	if err != nil {
		return err
	}
	e, err := tx.Enrolment(key)
	if err != nil {
		return ignoreNotFound(err)
	}
	now := tx.r.now()
	d, err := findIssuerDenial(tx, e, now)
	if err != nil || d == nil {
		return err
	}
	if d.Until.IsZero() || d.Until.After(now) { // a later denial, which the operator can still lift
		return nil
	}
	history, _, err := readPolicy[denialHistory](tx, state.PolicyDenialHistory, key.String())
	if err != nil {
		return err
	}
	history.Expired = d
	return tx.setPolicy(state.PolicyDenialHistory, key.String(), history)
}
