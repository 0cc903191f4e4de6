package relay

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// RevokeHost permanently revokes the host that has or had key, under all its [HostKeys],
// and reports whether one of them was not revoked yet. It returns [store.ErrNotFound] if
// none of them is enrolled, approved, revoked or forgotten, or has a sign-in or mail. It also revokes a host
// that uses a sign-in which this one has left behind.
func (r *Control) RevokeHost(ctx context.Context, key wire.PublicKey, act Action) (was bool, err error) {
	err = r.runAdminAction(ctx, "revoke", act, func(tx *txn, entry *actionEntry) (_ bool, err error) {
		_, was, err = tx.revokeWithHeirs(key, entry)
		return was, err
	})
	return was && err == nil, err
}

var errMailNotHeld = &Error{Kind: Unavailable, Code: codeStoreFull, fault: store.ErrFull,
	Text: "the host is revoked, but the disk is too full to hold its mail, which can still be delivered: free some space and revoke it as stolen again"}

// StolenHost is the result of revoking a stolen host.
type StolenHost struct {
	Changed bool     // one of its keys was not revoked yet
	Held    int      // items that this call held
	Invites []Invite // those that this call revoked
}

// theftEntry describes the revocation of a stolen host in a log entry.
type theftEntry struct {
	Held    int      `json:"held"`
	Stolen  bool     `json:"stolen"`
	Invites []string `json:"invites,omitempty"` // their IDs
}

// RevokeStolen is like [Control.RevokeHost], even for a host that was already revoked. The same transaction
// revokes the open invites that admitted any of its keys, and holds every queued item that it has sent.
// [Relay.LookUpPeers] then reports the theft.
// If the disk is too full for the mail, or a record of its invites is unreadable, it does the rest, and
// returns that result with an error that says what is left.
func (r *Control) RevokeStolen(ctx context.Context, key wire.PublicKey, act Action) (StolenHost, error) {
	result, err := r.revokeStolen(ctx, key, true, act)
	if isStoreFull(err) && !act.Dry {
		if result, err = r.revokeStolen(ctx, key, false, act); err == nil {
			err = errMailNotHeld
		}
	}
	return result, err
}

func (r *Control) revokeStolen(ctx context.Context, key wire.PublicKey, holdMail bool, act Action) (result StolenHost, _ error) {
	var searchErr error // must not keep the host in
	err := r.runAdminAction(ctx, "revoke", act, func(tx *txn, entry *actionEntry) (bool, error) {
		keys, changed, err := tx.revokeWithHeirs(key, entry)
		if err != nil {
			return false, err
		}
		result = StolenHost{Changed: changed}
		logged := &theftEntry{Stolen: true}
		entry.Change = logged
		var open []storedInvite
		open, searchErr = openInvitesOf(tx, keys, entry.at)
		for _, i := range open {
			revoked, err := tx.revokeOpenInvite(i, entry.at)
			if err != nil {
				return false, err
			}
			result.Invites, logged.Invites, changed = append(result.Invites, revoked), append(logged.Invites, i.id), true
		}
		marked, err := tx.markStolen(keys)
		if err != nil || !holdMail {
			return changed || marked, err
		}
		if result.Held, err = tx.holdSentMail(keys, act); err != nil {
			return false, err
		}
		logged.Held = result.Held
		return changed || result.Held > 0 || marked, nil
	})
	if err != nil {
		return StolenHost{}, err
	}
	if searchErr != nil {
		return result, fmt.Errorf("the action succeeded, but invites that the host used may still be open: check agentmbx relay admin invites: %w", searchErr)
	}
	return result, nil
}

// markStolen sets state.PolicyStolen for those of keys that were not rotated, and reports whether one lacked it.
func (tx *txn) markStolen(keys []wire.PublicKey) (changed bool, err error) {
	needsMark := func(key wire.PublicKey) (bool, error) {
		current, keyErr := tx.CurrentKey(key)
		_, marked, err := readPolicy[bool](tx, state.PolicyStolen, key.String())
		return current == key && !marked, errors.Join(keyErr, err)
	}
	store.PrefetchEach(tx, keys, func(key wire.PublicKey) { _, _ = needsMark(key) })
	var unmarked []wire.PublicKey // all are read first, because a write drops what was prefetched
	for _, key := range keys {
		if needed, err := needsMark(key); err != nil {
			return false, err
		} else if needed {
			unmarked = append(unmarked, key)
		}
	}
	for _, key := range unmarked {
		if err := tx.setPolicy(state.PolicyStolen, key.String(), true); err != nil {
			return false, err
		}
		if err := tx.notifyListers(key); err != nil {
			return false, err
		}
	}
	return len(unmarked) > 0, nil
}

// hostStolen reports whether the host that has or had key was revoked as stolen, and when it was first revoked.
func hostStolen(v store.Reader, key wire.PublicKey) (revokedAt time.Time, stolen bool, err error) {
	if key, err = v.CurrentKey(key); err != nil {
		return revokedAt, false, err
	}
	e, errEnrolment := v.Enrolment(key)
	_, marked, errMark := readPolicy[bool](v, state.PolicyStolen, key.String())
	return e.RevokedAt, marked && !e.Live(), errors.Join(ignoreNotFound(errEnrolment), errMark)
}

// revokeHost resolves key in the transaction, so that no rotation can come in between.
func (tx *txn) revokeHost(key wire.PublicKey, entry *actionEntry) (keys []wire.PublicKey, changed bool, err error) {
	if keys, err = HostKeys(tx, key); err != nil {
		return nil, false, err
	}
	name, err := tx.hostName(keys)
	if err != nil {
		return nil, false, fmt.Errorf("look up host %s: %w", key.Fingerprint(), err)
	}
	entry.Host = &hostEntry{keys[0], keys[0].Fingerprint(), name}
	store.PrefetchEach(tx, keys, func(k wire.PublicKey) { _, _ = tx.Enrolment(k) })
	var unrevoked []wire.PublicKey // all are read first, because a write drops what was prefetched
	for _, k := range keys {
		e, err := tx.Enrolment(k)
		if ignoreNotFound(err) != nil {
			return nil, false, err
		}
		if e.Live() {
			unrevoked = append(unrevoked, k)
		}
	}
	if err := tx.endWatch(keys[0]); err != nil {
		return nil, false, err
	}
	for _, k := range unrevoked {
		// Only an enrolment can be revoked. A key has none if it was forgotten, if a
		// restore lost it, or if the relay knows it only from a published rotation.
		last, err := lastEnrolment(tx, k)
		if errors.Is(err, store.ErrNotFound) {
			err = tx.PutEnrolment(store.Enrolment{Key: k, Name: name, EnrolledAt: entry.at})
		} else if last.hasLeft() {
			err = tx.reinstate(last)
		}
		if err != nil {
			return nil, false, err
		}
		wasLive, err := tx.Revoke(k, entry.at)
		if err == nil && last.hasLeft() {
			err = tx.PutEnrolment(last.Enrolment) // gives the revoked key its account back
		}
		if err == nil && wasLive {
			changed, err = true, tx.emitEffect(Effect{Kind: Revoked, At: entry.at, Host: k})
		}
		if err != nil {
			return nil, false, err
		}
	}
	return keys, changed, nil
}

// hostName returns the name in the first enrolment or approval of one of a host's keys, or ""
// for a host that is forgotten or has only a sign-in or mail. It returns store.ErrNotFound for any other host.
func (tx *txn) hostName(keys []wire.PublicKey) (string, error) {
	for _, key := range keys {
		if e, err := lastEnrolment(tx, key); !errors.Is(err, store.ErrNotFound) {
			return e.Name, err
		}
	}
	for _, key := range keys {
		if a, err := readAdmission(tx, key); err != nil || a.State == StateApproved { // a restore may have lost its enrolment
			return a.Name, err
		}
		if _, forgotten, err := accountOfKey(tx, key); forgotten || err != nil {
			return "", err
		}
		if list, err := readSignIns(tx, key); len(list) > 0 || err != nil {
			return "", err
		}
		if has, err := tx.r.hasMail(tx, key); has || err != nil {
			return "", err
		}
	}
	return "", store.ErrNotFound
}

// hasMail reports whether the store has an item from or to a host. A restore preserves mail without
// the enrolments of its hosts.
func (r *Relay) hasMail(v store.Reader, key wire.PublicKey) (bool, error) {
	if key == r.pub { // the sender of notices is not a host
		return false, nil
	}
	queue, errQueue := v.QueueUsage(key)
	sent, errSent := hasSentMail(v, key)
	return queue.Items > 0 || sent, errors.Join(errQueue, errSent)
}
