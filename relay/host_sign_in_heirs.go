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

// A host's heir is another host whose current sign-in it has left behind. A thief with both keys
// can leave and enrol an heir, which neither the issuer nor the operator knows.

// heirsOf returns the current keys of the heirs of these fingerprints.
func heirsOf(v store.Reader, fps []string) (heirs []wire.PublicKey, err error) {
	store.PrefetchEach(v, fps, func(fp string) { _, _ = v.State(state.SignInHosts + fp) })
	for _, fp := range fps {
		indexed, err := store.StateJSON[[]wire.PublicKey](v, state.SignInHosts+fp)
		if err != nil {
			return nil, err
		}
		for _, key := range indexed {
			current, errKey := v.CurrentKey(key) // an older release does not update the index
			list, errList := readSignIns(v, current)
			if err := cmp.Or(errKey, errList); err != nil {
				return nil, err
			}
			known := slices.Contains(heirs, current) || slices.Contains(fps, current.Fingerprint())
			if !known && slices.Contains(list.current().FormerHosts(), fp) {
				heirs = append(heirs, current)
			}
		}
	}
	return heirs, nil
}

func fingerprintsOf(keys []wire.PublicKey) (fps []string) {
	for _, key := range keys {
		fps = append(fps, key.Fingerprint())
	}
	return fps
}

// formerHostRefused reports whether a host that left s behind is denied or revoked.
func formerHostRefused(v store.Reader, s state.SignIn, now time.Time) (bool, error) {
	for _, fp := range s.FormerHosts() {
		if _, err := v.Denied(fp, s.ClientID, now); !errors.Is(err, store.ErrNotFound) {
			return err == nil, err
		}
		hosts, err := v.ByFingerprint(fp, maxDeniedEffects)
		if err != nil {
			return false, err
		}
		for _, e := range hosts {
			if revoked, err := hostRevoked(v, e.Key); err != nil || revoked {
				return revoked, err
			}
		}
	}
	return false, nil
}

// revokeWithHeirs is revokeHost that also revokes the host's heirs, each with its own log entry.
func (tx *txn) revokeWithHeirs(key wire.PublicKey, entry *actionEntry) (keys []wire.PublicKey, changed bool, err error) {
	if keys, changed, err = tx.revokeHost(key, entry); err != nil {
		return nil, false, err
	}
	heirs, err := heirsOf(tx, fingerprintsOf(keys))
	if err != nil {
		return nil, false, err
	}
	for _, heir := range heirs {
		logged := newActionEntry("revoke", entry.Actor, "it uses the sign-in of "+entry.Host.Fingerprint, entry.at)
		more, wasLive, err := tx.revokeHost(heir, &logged)
		if err == nil && wasLive {
			changed, err = true, tx.logAction(logged)
		}
		if err != nil {
			return nil, false, err
		}
		keys = append(keys, more...)
	}
	return keys, changed, nil
}
