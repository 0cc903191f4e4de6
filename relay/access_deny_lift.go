package relay

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// denialLift records when the operator last lifted an issuer's denial of a host or credential.
// Its JSON is a stored format.
type denialLift struct {
	At time.Time `json:"at"`
	// NewestList is the newest iat that the relay had seen. It is later than At if the issuer's
	// clock is ahead.
	NewestList time.Time `json:"newest_list,omitzero"`
}

// follows reports whether the operator lifted the denial after the issuer signed the deny list b,
// in which case b must not deny the subject again. When the order is uncertain, it returns false.
func (l denialLift) follows(b denyListBatch) bool {
	at := l.At.Truncate(time.Second) // a list's time of issue (iat) has whole seconds
	// A list that is newer than all earlier ones may have been signed after the lift, by an issuer
	// whose clock is up to tokenLeeway behind.
	if !b.late && b.list.IAT.After(l.NewestList) {
		at = at.Add(-tokenLeeway)
	}
	return b.list.IAT.Before(at) || b.list.IAT.Before(l.NewestList)
}

// liftSubject is a digest, so that no client ID remains after a purge.
func liftSubject(hostFP, clientID string) string {
	return fmt.Sprintf("denial %x", wire.Hash([]byte(hostFP+" "+clientID)))
}

// readLift returns the zero value if no such denial was lifted.
func readLift(v store.Reader, hostFP, clientID string, now time.Time) (denialLift, error) {
	lift, _, err := readPolicy[denialLift](v, state.PolicyDenialLift, liftSubject(hostFP, clientID))
	lift.At = unlessFuture(lift.At, now)
	return lift, err
}

// recordLift records that the operator has removed d, if it came from the issuer.
func (tx *txn) recordLift(d store.Denial, at time.Time) error {
	if !isIssuerSource(d.Source) {
		return nil
	}
	lift := denialLift{At: at}
	for _, source := range []string{SourceIssuer, SourceIssuerList} {
		newest, err := tx.NewestDenyList(source)
		if ignoreNotFound(err) != nil {
			return err
		}
		if newest.IAT.After(lift.NewestList) {
			lift.NewestList = newest.IAT
		}
	}
	return tx.setPolicy(state.PolicyDenialLift, liftSubject(d.HostFP, d.ClientID), lift)
}

// readLoggedLifts returns the subjects of the lifts in the relay log that follow a list. Releases
// before 0.10.0 recorded their times only there.
func (b denyListBatch) readLoggedLifts(v store.Reader) (subjects []string, err error) {
	ops, err := v.Log("unblock", 0, store.LogKeep)
	for _, op := range ops {
		if lift := (denialLift{At: unlessFuture(op.At, b.now)}); !lift.follows(b) {
			continue
		}
		var entry struct{ Denial denialEntry }
		// A malformed entry lifts nothing, and must not stop a denial.
		if json.Unmarshal(op.Receipt, &entry) == nil && isIssuerSource(entry.Denial.Source) {
			subjects = append(subjects, liftSubject(entry.Denial.HostFP, entry.Denial.ClientID))
		}
	}
	return subjects, err
}

// wasLifted reports whether the operator lifted an entry after its list was issued, under any
// of these fingerprints.
func (b denyListBatch) wasLifted(v store.Reader, fps []string, clientID string) (bool, error) {
	store.PrefetchEach(v, fps, func(fp string) { _, _ = readLift(v, fp, clientID, b.now) })
	for _, fp := range fps {
		lift, err := readLift(v, fp, clientID, b.now)
		if err != nil {
			return false, err
		}
		if lift.follows(b) || slices.Contains(b.loggedLifts, liftSubject(fp, clientID)) {
			return true, nil
		}
	}
	return false, nil
}

// withRotatedKeys returns fp and the fingerprints of its host's other recent keys.
func withRotatedKeys(v store.Reader, fp string) ([]string, error) {
	list := []string{fp}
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
		former, err := v.RotatedFrom(current, maxDeniedEffects)
		if err != nil {
			return nil, err
		}
		for _, key := range append(former, current) {
			if key != e.Key {
				list = append(list, key.Fingerprint())
			}
		}
	}
	return list, nil
}
