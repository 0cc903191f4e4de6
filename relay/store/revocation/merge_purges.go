package revocation

import (
	"encoding/json"
	"errors"
	"math"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// removeForgottenHosts removes the enrolments of forgotten and rejected keys. Their queued items
// stay until they expire or the host enrols again.
func (m *Merger) removeForgottenHosts() error {
	var keys []wire.PublicKey
	for _, kind := range []string{state.PolicyForgotten, state.PolicyAdmission} {
		if err := m.Tx.Policies(kind, "", func(p store.Policy) bool {
			removed := kind == state.PolicyForgotten || isRejection(p)
			if key, err := wire.ParsePublicKey(p.Subject); removed && err == nil {
				keys = append(keys, key)
			}
			return true
		}); err != nil {
			return err
		}
	}
	for _, key := range keys {
		if err := m.Tx.RemoveEnrolment(key); err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
		if err := m.endEarlierApproval(key); err != nil {
			return err
		}
	}
	return nil
}

// endEarlierApproval removes an approval from before the operator forgot its host. The store that
// forgot the host may not have had the approval, and then did not remove it.
func (m *Merger) endEarlierApproval(key wire.PublicKey) error {
	policies, err := m.Tx.PoliciesOf(key.String())
	if err != nil {
		return err
	}
	var forgotten, approval store.Policy
	for _, p := range policies {
		switch {
		case p.Kind == state.PolicyForgotten && !isRoutineRemoval(p.Value):
			forgotten = p
		case p.Kind == state.PolicyAdmission && !isRejection(p):
			approval = p
		}
	}
	if approval.Value == nil || !approval.ChangedAt.Before(forgotten.ChangedAt) {
		return nil
	}
	approval.Value, approval.ChangedAt = nil, forgotten.ChangedAt
	return m.Tx.SetPolicy(approval)
}

// isRejection reports whether a state.PolicyAdmission rejects its host.
func isRejection(p store.Policy) bool {
	var admission struct{ State string }
	return json.Unmarshal(p.Value, &admission) == nil && admission.State == store.AdmissionRejected
}

// repeatPurges marks the keys that were purged after the backup, so that the relay removes
// their data again. The items that they sent go at once, before a host can pull them.
func (m *Merger) repeatPurges() error {
	if err := m.Tx.FlushCounters(); err != nil { // once, not for each key
		return err
	}
	senders, targets := map[wire.PublicKey]bool{}, map[wire.PublicKey]bool{}
	for _, rec := range m.sources() {
		for _, e := range rec.Revoked {
			if !e.purged() || senders[e.Key] {
				continue
			}
			senders[e.Key] = true
			if err := m.markPurging(e.Key); err != nil {
				return err
			}
			if err := m.Tx.Reader.SharesOf(e.Key, wire.PublicKey{}, func(target wire.PublicKey, _ store.Usage) bool {
				targets[target] = true
				return true
			}); err != nil {
				return err
			}
		}
	}
	for target := range targets {
		items, err := m.Tx.QueueItems(target, 0, math.MaxInt)
		if err != nil {
			return err
		}
		for _, it := range items {
			if !senders[it.Sender] {
				continue
			}
			if err := m.Tx.Drop(it); err != nil {
				return err
			}
		}
	}
	return nil
}

// markPurging skips a key that the backup has as purged, unless an older revocation record
// has brought its rotation back.
func (m *Merger) markPurging(key wire.PublicKey) error {
	e, err := m.Tx.Enrolment(key)
	if err != nil {
		return err
	}
	rotated, err := m.Tx.HasSuccessor(key)
	if err != nil {
		return err
	}
	if e.AuthorizedBy == store.AuthorizedPurged && !rotated {
		return nil
	}
	return m.Tx.MarkPurging(key, e.Account, m.At)
}
