package relay

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A sign-in is identified by its cloud key, because many hosts may share a subject or a client ID.
// Each host's sign-ins are a policy, which survives a restore. State rows index them by cloud key.

// maxSignIns is how many sign-ins are kept for a host, apart from those that are denied.
const maxSignIns = 4

// Older hosts print this text, and their login never replaces cloud.key.
var errSignInUsed = Grant{Code: wire.ReasonSignInUsed, Reason: "this sign-in belongs to another host: delete cloud.key and account.json " +
	"from this host's home, then run agentmbx login --base-url URL, or get tokens for the new cloud.key"}.refusalError()

var errSignInUncertain = deniedError(Forbidden, "the accounts issuer has just denied a host with this client ID: try again in 16 minutes")

// signIns lists what a host has enrolled with, newest first.
type signIns []state.SignIn

func readSignIns(v store.Reader, key wire.PublicKey) (signIns, error) {
	list, _, err := readPolicy[signIns](v, state.PolicySignIns, key.String())
	return list, err
}

// current returns the newest sign-in, or the zero value.
func (list signIns) current() state.SignIn { return cmp.Or(list...) }

func (list signIns) has(cloudKey string) bool {
	return slices.ContainsFunc(list, func(s state.SignIn) bool { return s.CloudKey == cloudKey })
}

// find returns the sign-in with a grant's cloud key and client ID.
func (list signIns) find(g Grant) (state.SignIn, bool) {
	for _, s := range list {
		if s.CloudKey == g.CloudKey && s.ClientID == g.ClientID {
			return s, true
		}
	}
	return state.SignIn{}, false
}

// signInDenied reports whether a denial matches a sign-in of key, or a former host of that
// sign-in is denied or revoked.
func signInDenied(v store.Reader, key wire.PublicKey, s state.SignIn, now time.Time) (bool, error) {
	_, err := v.Denied(key.Fingerprint(), s.ClientID, now)
	if errors.Is(err, store.ErrNotFound) && s.DeniedAs != "" {
		_, err = v.Denied(s.DeniedAs, s.ClientID, now)
	}
	if errors.Is(err, store.ErrNotFound) {
		return formerHostRefused(v, s, now)
	}
	return err == nil, err
}

// checkNotDenied refuses a sign-in that is denied under a former key or host.
func (list signIns) checkNotDenied(v store.Reader, key wire.PublicKey, g Grant, now time.Time) error {
	for _, s := range list {
		if cmp.Or(s.DeniedAs, s.FirstHost) == "" || s.CloudKey != g.CloudKey || s.ClientID != g.ClientID {
			continue
		}
		if denied, err := signInDenied(v, key, s, now); err != nil || denied {
			return cmp.Or[error](err, errSignInUsed)
		}
	}
	return nil
}

// checkSignIn refuses a grant whose cloud key belongs to another host. was is key's current
// enrolment. It returns the keys of the hosts that have left the sign-in behind.
func checkSignIn(v store.Reader, key wire.PublicKey, was store.Enrolment, g Grant, now time.Time) (gone []wire.PublicKey, err error) {
	if g.CloudKey == "" {
		return nil, nil
	}
	own, err := readSignIns(v, key)
	if err == nil {
		err = own.checkNotDenied(v, key, g, now)
	}
	if err != nil || own.current().CloudKey == g.CloudKey {
		return nil, err
	}
	// Releases before 0.10.0 recorded no sign-ins, and let hosts share one.
	sameCredential := was.Account != "" && was.Account == g.Account && was.ClientID == g.ClientID
	if len(own) == 0 && sameCredential {
		return nil, nil
	}
	if !sameCredential {
		if err := checkUnrecordedSignIns(v, g, now); err != nil {
			return nil, err
		}
	}
	indexed, err := store.StateJSON[[]wire.PublicKey](v, state.SignInHosts+g.CloudKey)
	if err != nil {
		return nil, err
	}
	for _, other := range indexed {
		// An older release or a restore may have rotated the host, with or without its policy.
		current, err := v.CurrentKey(other)
		if err != nil {
			return nil, err
		}
		if current == key {
			continue
		}
		for _, subject := range slices.Compact([]wire.PublicKey{other, current}) {
			list, err := readSignIns(v, subject)
			if err != nil {
				return nil, err
			}
			if !list.has(g.CloudKey) {
				continue
			}
			if free, err := list.areFree(v, current, now); err != nil || !free {
				return nil, cmp.Or[error](err, errSignInUsed)
			}
			gone = append(gone, subject)
		}
	}
	return gone, nil
}

// checkUnrecordedSignIns refuses a grant that may be a copy of a denied host's sign-in, because only
// that host's account and client ID are known. Other hosts may share those, so the refusal ends
// with the tokens that were issued before the denial.
func checkUnrecordedSignIns(v store.Reader, g Grant, now time.Time) error {
	var denied []string
	if err := v.Denials("", 0, func(d store.Denial) bool {
		age := now.Sub(d.AddedAt)
		matches := d.ClientID == "" || d.ClientID == g.ClientID
		if matches && isIssuerSource(d.Source) && age.Abs() < minDenialLife {
			denied = append(denied, d.HostFP)
		}
		return age < minDenialLife && len(denied) < maxDeniedEffects
	}); err != nil {
		return err
	}
	store.PrefetchEach(v, denied, func(fp string) { _, _ = v.ByFingerprint(fp, maxDeniedEffects) })
	for _, fp := range denied {
		hosts, err := v.ByFingerprint(fp, maxDeniedEffects)
		if err != nil {
			return err
		}
		for _, e := range hosts {
			if e.Account != g.Account || e.ClientID != g.ClientID {
				continue
			}
			key, errKey := v.CurrentKey(e.Key)
			list, errList := readSignIns(v, key)
			_, gone, errGone := accountOfKey(v, key) // then an heir may have its sign-in
			if err := cmp.Or(errKey, errList, errGone); err != nil {
				return err
			}
			if len(list) == 0 && !gone {
				return errSignInUncertain
			}
		}
	}
	return nil
}

// areFree reports whether the host with these sign-ins has left or was forgotten, and is neither
// revoked nor denied. A host whose enrolment a restore has lost keeps its sign-ins.
func (list signIns) areFree(v store.Reader, key wire.PublicKey, now time.Time) (bool, error) {
	if _, err := v.Enrolment(key); !errors.Is(err, store.ErrNotFound) {
		return false, err
	}
	for _, s := range list {
		if denied, err := signInDenied(v, key, s, now); err != nil || denied {
			return false, err
		}
	}
	_, forgotten, err := accountOfKey(v, key)
	return forgotten, err
}

// lostSignIn returns the current sign-in of a key that has no enrolment in an account, although it
// has neither left nor been forgotten. A restore causes that. For any other key, it returns the zero value.
func lostSignIn(v store.Reader, key wire.PublicKey) (state.SignIn, error) {
	account, forgotten, err := accountOfKey(v, key)
	if err != nil || forgotten || account != "" {
		return state.SignIn{}, err
	}
	list, err := readSignIns(v, key)
	return list.current(), err
}

// bindSignIn makes the grant's sign-in the current one of key. A renewal writes nothing.
func (tx *txn) bindSignIn(key wire.PublicKey, was store.Enrolment, g Grant) error {
	if g.CloudKey == "" {
		return nil
	}
	gone, err := checkSignIn(tx, key, was, g, tx.r.now())
	if err != nil {
		return err
	}
	own, err := readSignIns(tx, key)
	if err != nil {
		return err
	}
	next := state.SignIn{CloudKey: g.CloudKey, Account: g.Account, ClientID: g.ClientID}
	if s, found := own.find(g); found {
		next.FirstHost, next.LastHost = s.FirstHost, s.LastHost
	}
	for _, other := range gone {
		list, err := readSignIns(tx, other)
		if err != nil {
			return err
		}
		if s, found := list.find(g); found && s.FirstHost != key.Fingerprint() { // the first host is not an heir
			next.FirstHost, next.LastHost = cmp.Or(s.FirstHost, other.Fingerprint()), other.Fingerprint()
		}
		// Drop the older ones too, or one that other hosts share could become the current one.
		i := slices.IndexFunc(list, func(s state.SignIn) bool { return s.CloudKey == g.CloudKey })
		if i < 0 {
			continue
		}
		if err := tx.setSignIns(other, list[:i]); err != nil {
			return err
		}
	}
	if own.current() == next {
		return nil
	}
	return tx.setSignIns(key, slices.Insert(own, 0, next))
}

// moveSignIns adds the sign-ins of a rotated key to those of its successor.
func (tx *txn) moveSignIns(from, to wire.PublicKey) error {
	moved, err := readSignIns(tx, from)
	if err != nil || len(moved) == 0 {
		return err
	}
	for i, s := range moved {
		if _, err := tx.Denied(from.Fingerprint(), s.ClientID, tx.r.now()); err == nil {
			moved[i].DeniedAs = from.Fingerprint()
		} else if !errors.Is(err, store.ErrNotFound) {
			return err
		}
	}
	own, err := readSignIns(tx, to)
	if err != nil {
		return err
	}
	if err := tx.setSignIns(from, nil); err != nil {
		return err
	}
	return tx.setSignIns(to, append(own, moved...))
}

// releaseSignIns removes the sign-ins of a host that has left. It returns false if a denial prevents that.
func (tx *txn) releaseSignIns(key wire.PublicKey) (bool, error) {
	list, err := readSignIns(tx, key)
	if err != nil || len(list) == 0 {
		return true, err
	}
	if free, err := list.areFree(tx, key, tx.r.now()); err != nil || !free {
		return false, err
	}
	return true, tx.setSignIns(key, nil)
}

// setSignIns replaces the sign-ins of key, and updates the index.
func (tx *txn) setSignIns(key wire.PublicKey, list signIns) error {
	was, errRead := readSignIns(tx, key)
	list, errTrim := tx.trimSignIns(key, list)
	err := cmp.Or(errRead, errTrim)
	if err != nil || slices.Equal(was, list) {
		return err
	}
	if len(list) == 0 {
		err = tx.removePolicy(state.PolicySignIns, key.String())
	} else {
		err = tx.setPolicy(state.PolicySignIns, key.String(), list)
	}
	if err != nil {
		return err
	}
	terms := state.SignInTerms(list)
	for _, term := range append(state.SignInTerms(was), terms...) {
		if err := tx.indexSignIn(term, key, slices.Contains(terms, term)); err != nil {
			return err
		}
	}
	return nil
}

// trimSignIns removes duplicates and applies maxSignIns. A host cannot free a denied sign-in by
// enrolling with others.
func (tx *txn) trimSignIns(key wire.PublicKey, list signIns) (kept signIns, err error) {
	for _, s := range list {
		if slices.Contains(kept, s) {
			continue
		}
		if len(kept) >= maxSignIns {
			if denied, err := signInDenied(tx, key, s, tx.r.now()); err != nil {
				return nil, err
			} else if !denied {
				continue
			}
		}
		kept = append(kept, s)
	}
	return kept, nil
}

// indexSignIn adds key to a row of the index, or removes it.
func (tx *txn) indexSignIn(term string, key wire.PublicKey, present bool) error {
	row := state.SignInHosts + term
	keys, err := store.StateJSON[[]wire.PublicKey](tx, row)
	if err != nil || slices.Contains(keys, key) == present {
		return err
	}
	if present {
		return store.SetStateJSON(tx, row, append(keys, key))
	}
	if len(keys) == 1 {
		return tx.SetState(row, nil)
	}
	return store.SetStateJSON(tx, row, slices.DeleteFunc(keys, func(k wire.PublicKey) bool { return k == key }))
}
