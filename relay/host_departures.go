package relay

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Departure is the last enrolment of a host that has left, without its session. The relay keeps it
// so that the operator can still find the host, and so that its restrictions apply if it returns.
type Departure struct {
	store.Enrolment
	LeftAt time.Time
}

// departedHost is the value of state.PolicyLeft.
type departedHost struct {
	Name         string    `json:"name"`
	Account      string    `json:"account,omitempty"`
	Org          string    `json:"org,omitempty"`
	ClientID     string    `json:"client_id,omitempty"`
	AuthorizedBy string    `json:"authorized_by"`
	EnrolledAt   time.Time `json:"enrolled_at"`
	LeftAt       time.Time `json:"left_at"`
}

// recordDeparture replaces the live enrolment of d.Key with d.
func (tx *txn) recordDeparture(d Departure) error {
	value := departedHost{d.Name, d.Account, d.Org, d.ClientID, d.AuthorizedBy, d.EnrolledAt, d.LeftAt}
	if err := tx.setPolicy(state.PolicyLeft, d.Key.String(), value); err != nil {
		return err
	}
	if err := tx.endEnrolment(d.Key, forgottenHost{Account: d.Account, Routine: true}, tx.r.now()); err != nil {
		return err
	}
	return tx.setIndexed(d.Key, true)
}

// ReadDeparture reports whether key's host has left, and has neither returned nor been revoked.
func ReadDeparture(v store.Reader, key wire.PublicKey) (d Departure, left bool, err error) {
	d, err = lastEnrolment(v, key)
	if err != nil || !d.hasLeft() {
		return Departure{}, false, ignoreNotFound(err)
	}
	return d, true, nil
}

func (d Departure) hasLeft() bool { return !d.LeftAt.IsZero() }

// lastEnrolment returns a key's enrolment with a zero LeftAt, or else its departure, or store.ErrNotFound.
func lastEnrolment(v store.Reader, key wire.PublicKey) (Departure, error) {
	if e, err := v.Enrolment(key); !errors.Is(err, store.ErrNotFound) {
		return Departure{Enrolment: e}, err
	}
	h, found, err := readPolicy[departedHost](v, state.PolicyLeft, key.String())
	if !found {
		return Departure{}, cmp.Or(err, store.ErrNotFound)
	}
	e := store.Enrolment{Key: key, Name: h.Name, Account: h.Account, Org: h.Org, ClientID: h.ClientID, AuthorizedBy: h.AuthorizedBy, EnrolledAt: h.EnrolledAt}
	return Departure{e, h.LeftAt}, nil
}

// DepartedKeys returns up to limit keys that left with a name or key that match accepts.
func DepartedKeys(v store.Reader, limit int, match func(key wire.PublicKey, name string) bool) (keys []wire.PublicKey, err error) {
	err = listPolicies(v, state.PolicyLeft, "", func(subject string, h departedHost) bool {
		if key, err := wire.ParsePublicKey(subject); err == nil && match(key, h.Name) {
			keys = append(keys, key)
		}
		return len(keys) < limit
	})
	return keys, err
}

// reinstate enrols a host that has left, for a transaction that goes on to retire its key. It omits
// the account, in which another host may have the name by now.
func (tx *txn) reinstate(d Departure) error {
	d.Account = ""
	errRecord := tx.clearForgotten(d.Key)
	errIndex := tx.setIndexed(d.Key, false)
	errEnrol := tx.PutEnrolment(d.Enrolment)
	return cmp.Or(errRecord, errIndex, errEnrol)
}

// rotateDeparted gives the history and restrictions of a host that has left to its new key. It does
// not enrol that key, because no authority has been asked.
func (tx *txn) rotateDeparted(d Departure, rot wire.Rotation) (moved int64, err error) {
	next, err := tx.Enrolment(rot.NewPub)
	if ignoreNotFound(err) != nil {
		return 0, err
	}
	if err := tx.reinstate(d); err != nil {
		return 0, err
	}
	if moved, err = tx.r.applyRotation(tx, rot, d.Name, rot.NewPub); err != nil {
		return 0, err
	}
	if err := tx.PutEnrolment(d.Enrolment); err != nil { // gives the retired key its account back
		return 0, err
	}
	if !next.Key.IsZero() {
		return moved, nil
	}
	d.Key = rot.NewPub
	return moved, tx.recordDeparture(d)
}

// departureMatters reports whether the sweep must not forget a host that has left. That would lift its
// rejection, or lose the name and fingerprint by which the operator can revoke it together with its heir.
func departureMatters(v store.Reader, key wire.PublicKey) (bool, error) {
	admission, errAdmission := readAdmission(v, key)
	keys, errKeys := HostKeys(v, key)
	heirs, errHeirs := heirsOf(v, fingerprintsOf(keys))
	return admission.State == StateRejected || len(heirs) > 0, cmp.Or(errAdmission, errKeys, errHeirs)
}

// hasSentMail reports whether any queue has an item from the host that has or had key.
func hasSentMail(v store.Reader, key wire.PublicKey) (bool, error) {
	keys, errKeys := HostKeys(v, key)
	sent, errSent := nextQueue(v, keys, wire.PublicKey{})
	return !sent.Target.IsZero(), cmp.Or(errKeys, errSent)
}

// pruneDepartures deletes the routine removals before the latest store.KeepDepartures, unless they
// still matter. It finds them in a read transaction, so that the search does not block writes.
func (r *Control) pruneDepartures(ctx context.Context) error {
	keys, err := store.View(ctx, r.store, prunableDepartures)
	for batch := range slices.Chunk(keys, r.batchSize(MaxForget)) {
		if err == nil {
			err = r.update(ctx, func(tx *txn) error { return tx.deleteDepartures(batch) })
		}
	}
	return err
}

func prunableDepartures(v store.Reader) (keys []wire.PublicKey, err error) {
	var all []store.Policy
	err = v.Policies(state.PolicyForgotten, "", func(p store.Policy) bool {
		if h, err := decodePolicy[forgottenHost](p); err == nil && h.Routine { // a malformed one is kept
			all = append(all, store.Policy{Subject: p.Subject, ChangedAt: p.ChangedAt})
		}
		return true
	})
	if err != nil || len(all) <= store.KeepDepartures {
		return nil, err
	}
	slices.SortFunc(all, func(p, q store.Policy) int { return q.ChangedAt.Compare(p.ChangedAt) })
	for _, p := range all[store.KeepDepartures:] {
		key, err := wire.ParsePublicKey(p.Subject)
		if err != nil {
			return nil, err
		}
		if prunable, err := isPrunable(v, key); err != nil {
			return nil, err
		} else if prunable {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

// isPrunable reports whether a host's removal was routine, and no policy, mail or sender list refers
// to it. A thief therefore cannot push out a key that peers still trust.
func isPrunable(v store.Reader, key wire.PublicKey) (bool, error) {
	policies, err := v.PoliciesOf(key.String())
	isDecision := func(p store.Policy) bool { return state.PolicyKindOf(p.Kind).Prune != state.WithDeparture }
	if err != nil || slices.ContainsFunc(policies, isDecision) {
		return false, err
	}
	if _, err := v.Enrolment(key); !errors.Is(err, store.ErrNotFound) { // it was revoked since
		return false, err
	}
	h, _, errHost := readPolicy[forgottenHost](v, state.PolicyForgotten, key.String())
	account, errAccount := ReadAccountState(v, h.Account)
	queue, errQueue := v.QueueUsage(key)
	peers, errPeers := v.ListedBy(key)
	sent, errSent := hasSentMail(v, key)
	hasMail := queue.Items > 0 || sent
	prunable := h.Routine && !hasMail && len(peers) == 0 && account.Block == nil
	return prunable, cmp.Or(errHost, errAccount, errQueue, errPeers, errSent)
}

func (tx *txn) deleteDepartures(keys []wire.PublicKey) error {
	for _, key := range keys {
		if prunable, err := isPrunable(tx, key); err != nil {
			return err
		} else if !prunable {
			continue
		}
		if released, err := tx.releaseSignIns(key); err != nil {
			return err
		} else if !released {
			continue
		}
		errNames := tx.removeFormerNames(key)
		errRows := tx.PruneDeparted(key)
		if err := cmp.Or(errNames, errRows); err != nil {
			return err
		}
	}
	return nil
}
