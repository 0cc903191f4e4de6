package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A home loses a key when the relay retires it in favour of another copy's key, or of none.
// The home keeps using the relay if that admits its next key as a new host, because its owner
// may have paired it again. Doctor fails until the owner has acted.

// errIdentityLost is returned if the relay cannot give this host's queue and peers to its
// new key, because another copy of the home rotated first or the host was revoked.
var errIdentityLost = errors.New("the relay did not move this host to its new key")

// lossByReason maps the reasons in a relay's refusal of a key to the losses that they report.
var lossByReason = map[string]hostdb.Loss{wire.ReasonKeyRotated: hostdb.LossRotated, wire.ReasonKeyRevoked: hostdb.LossRevoked}

func (e *env) lostKeys(t *hostdb.Tx) ([]hostdb.LostKey, error) {
	keys, err := e.self.Keyring().PublicKeys()
	if err != nil {
		return nil, err
	}
	return hostdb.LostKeys(t, keys, e.relayURL())
}

// updateLostKeys calls update for each key that this home has lost, in one transaction.
func (e *env) updateLostKeys(ctx context.Context, update func(*hostdb.Tx, hostdb.LostKey) error) error {
	return e.db.WriteIf(ctx, func(t *hostdb.Tx) (bool, error) {
		lost, err := e.lostKeys(t)
		return len(lost) > 0, err
	}, func(t *hostdb.Tx) error {
		lost, err := e.lostKeys(t)
		if err != nil {
			return err
		}
		for _, l := range lost {
			if err := update(t, l); err != nil {
				return err
			}
		}
		return nil
	})
}

// checkIdentity returns an error that matches errIdentityLost if Doctor reports a lost key.
func (e *env) checkIdentity(ctx context.Context) error {
	lost, err := e.db.ReadValue(ctx, e.lostKeys)
	for _, l := range lost {
		if !l.Cleared {
			problem, fix := doctor.DescribeLostKey(l, e.self.Name())
			return fmt.Errorf("%w: %s: %s", errIdentityLost, problem, fix)
		}
	}
	return err
}

// recordLostKey stores a loss and alerts the owner, unless it is known already.
func (s *session) recordLostKey(t *hostdb.Tx, l hostdb.LostKey) error {
	keys, err := s.self.Keyring().PublicKeys()
	if err != nil {
		return err
	}
	known, err := hostdb.LostKeys(t, keys, s.url)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(known, func(k hostdb.LostKey) bool { return k.Key == l.Key && k.Loss >= l.Loss }) {
		return nil
	}
	l.RelayKey, l.Hosted, l.At = s.relayKey, s.published.issuer != "", t.Now
	if err := l.Save(t); err != nil {
		return err
	}
	if isDoubtful(l) {
		return nil
	}
	problem, fix := doctor.DescribeLostKey(l, s.self.Name())
	if err := s.transport.host.storeAlert(t, "owner", "This host has lost its identity at the relay", problem+";\n"+fix+"\n"); err != nil {
		return err
	}
	return hostdb.Audit(t, "host.identity_lost", s.url+": "+problem)
}

// isDoubtful reports whether l may be only an enrolment that an older relay has forgotten.
func isDoubtful(l hostdb.LostKey) bool {
	return l.Loss == hostdb.LossUnexplained && !l.Next.IsZero()
}

// handleRevokedKey records that the relay refused to enrol this host's key as revoked, and
// returns the session's failure.
func (s *session) handleRevokedKey(ctx context.Context, failure *relayError) error {
	l := hostdb.LostKey{Key: s.hostKey.Public(), Loss: cmp.Or(lossByReason[failure.reason], hostdb.LossUnexplained)}
	if err := s.db.Write(ctx, func(t *hostdb.Tx) error { return s.recordLostKey(t, l) }); err != nil {
		return err
	}
	return failure
}

// maxOwnLookup is how many of its former keys a host looks up. One page of a lookup has the
// first record of this many keys.
const maxOwnLookup = 50

// lookUpOwnKeys asks the relay for the state of this host's former keys. That finds the losses
// that an older relay does not explain, and those that an older host has overlooked.
func (s *session) lookUpOwnKeys(ctx context.Context) error {
	keys, err := s.self.Keyring().PublicKeys()
	if err != nil || len(keys) == 1 || !s.published.features.Rotations {
		return err
	}
	if s.hasChain { // every former key leads to the current one, which is live
		return s.dropDoubtfulLosses(ctx)
	}
	keys = keys[max(0, len(keys)-1-maxOwnLookup):]
	former := keys[:len(keys)-1]
	got, err := s.client.LookUpPeers(ctx, s.relayCaller(), former, nil)
	if err != nil { // not fatal: it is repeated with the next publication
		s.log.Warn("cannot look up this host's former keys", "relay", s.url, "err", err)
		return ctx.Err()
	}
	successors := map[wire.PublicKey]wire.PublicKey{}
	for _, record := range got.Records {
		if r, err := wire.ParseRotation(record); err == nil { // an invalid record proves nothing
			successors[r.OldPub] = r.NewPub
		}
	}
	// Search from the newest key, because the keys before a revoked one are reported too.
	for i, key := range slices.Backward(former) {
		l := hostdb.LostKey{Key: key, Next: keys[i+1]}
		switch successor, rotated := successors[key]; {
		case rotated && successor != l.Next:
			l.Loss = hostdb.LossRotated
		case slices.Contains(got.Revoked, key):
			l.Loss = hostdb.LossRevoked
		default:
			continue
		}
		return s.db.Write(ctx, func(t *hostdb.Tx) error { return s.recordLostKey(t, l) })
	}
	return s.dropDoubtfulLosses(ctx)
}

// dropDoubtfulLosses follows a lookup that has found no loss.
func (s *session) dropDoubtfulLosses(ctx context.Context) error {
	if strings.HasPrefix(s.published.version, "0.7.") { // it serves rotations, but reports no revocations
		return nil
	}
	return s.updateLostKeys(ctx, func(t *hostdb.Tx, l hostdb.LostKey) error {
		if !isDoubtful(l) {
			return nil
		}
		return l.Delete(t)
	})
}

// clearLostKey ends Doctor's report of l.
func clearLostKey(t *hostdb.Tx, l hostdb.LostKey) error {
	if l.Cleared {
		return nil
	}
	if err := hostdb.Audit(t, "host.clone_cleared", "by the owner, for the lost key "+l.Key.Fingerprint()); err != nil {
		return err
	}
	if l.Next.IsZero() { // the key is still in use, so the relay's next refusal must count
		return l.Delete(t)
	}
	l.Cleared = true
	return l.Save(t)
}
