package merge

import (
	"encoding/json"
	"errors"
	"math"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// removeForgottenHosts removes the enrolments of forgotten and rejected keys. Their queued items
// stay until they expire or the host enrols again.
func (m *merger) removeForgottenHosts() error {
	var keys []wire.PublicKey
	for _, kind := range []string{store.PolicyForgotten, store.PolicyAdmission} {
		if err := m.tx.Policies(kind, "", func(p store.Policy) bool {
			var admission struct{ State string }
			removed := kind == store.PolicyForgotten || json.Unmarshal(p.Value, &admission) == nil && admission.State == store.AdmissionRejected
			if key, err := wire.ParsePublicKey(p.Subject); removed && err == nil {
				keys = append(keys, key)
			}
			return true
		}); err != nil {
			return err
		}
	}
	for _, key := range keys {
		if err := m.tx.RemoveEnrolment(key); err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
	}
	return nil
}

// repeatPurges marks the keys that were purged after the backup, so that the relay removes
// their data again. The items that they sent go at once, before a host can pull them.
func (m *merger) repeatPurges() error {
	if err := m.tx.FlushCounters(); err != nil { // once, not for each key
		return err
	}
	senders, targets := map[wire.PublicKey]bool{}, map[wire.PublicKey]bool{}
	for _, a := range m.accessSources() {
		for _, e := range a.Revoked {
			if !e.Purged() || senders[e.Key] {
				continue
			}
			senders[e.Key] = true
			if err := m.markPurging(e.Key); err != nil {
				return err
			}
			if err := m.tx.Reader.SharesOf(e.Key, wire.PublicKey{}, func(target wire.PublicKey, _ store.Usage) bool {
				targets[target] = true
				return true
			}); err != nil {
				return err
			}
		}
	}
	for target := range targets {
		items, err := m.tx.QueueItems(target, 0, math.MaxInt)
		if err != nil {
			return err
		}
		for _, it := range items {
			if !senders[it.Sender] {
				continue
			}
			if err := m.tx.Drop(it); err != nil {
				return err
			}
		}
	}
	return nil
}

// markPurging skips a key that the backup has as purged, unless an older access record
// has brought its rotation back.
func (m *merger) markPurging(key wire.PublicKey) error {
	e, err := m.tx.Enrolment(key)
	if err != nil {
		return err
	}
	rotated, err := m.hasSuccessor(key)
	if err != nil || e.AuthorizedBy == store.AuthorizedPurged && !rotated {
		return err
	}
	return m.tx.MarkPurging(key, e.Account, m.opts.At)
}

// mergePolicies keeps the newest change of each policy. In a tie the later source wins.
func (m *merger) mergePolicies() error {
	have := m.own.policiesByName()
	for _, a := range m.accessSources() {
		for _, p := range a.Policies {
			name := policyName{p.Kind, p.Subject}
			if h := have[name]; p.ChangedAt.Before(h.ChangedAt) || p.ChangedAt.Equal(h.ChangedAt) && p.Value == h.Value {
				continue
			}
			have[name] = p
			if err := m.tx.Conn.Send(tables.InsertPolicy+"changed_at = excluded.changed_at",
				p.Kind, p.Subject, tables.Optional(p.Value), p.ChangedAt); err != nil {
				return err
			}
		}
	}
	return nil
}

// closeUnconfirmedInvites closes each open invite whose latest state did not come from an intact
// replaced store. A backup or an access record may predate its last use or its revocation.
func (m *merger) closeUnconfirmedInvites() error {
	current := map[string]string{}
	if m.replacedAccess != nil && m.opts.Salvage == nil {
		for _, p := range m.replacedAccess.Policies {
			if p.Kind == store.PolicyInvite {
				current[p.Subject] = p.Value
			}
		}
	}
	var unconfirmed []store.Policy
	err := m.tx.Policies(store.PolicyInvite, "", func(p store.Policy) bool {
		if current[p.Subject] != string(p.Value) {
			unconfirmed = append(unconfirmed, p)
		}
		return true
	})
	if err != nil {
		return err
	}
	closed := 0
	for _, p := range unconfirmed {
		var invite store.Invite
		if json.Unmarshal(p.Value, &invite) != nil || invite.State(m.opts.At) != store.InviteOpen {
			continue // a malformed invite admits nobody
		}
		invite.Ended, p.ChangedAt = store.InviteClosed, m.opts.At
		if p.Value, err = json.Marshal(invite); err != nil {
			return err
		}
		if err := m.tx.SetPolicy(p); err != nil {
			return err
		}
		closed++
	}
	if closed > 0 {
		m.addWarning("closed %s that may have been used or revoked since the backup: create new ones with agentmbx relay admin invites create",
			display.Plural(closed, "open invite"))
	}
	return nil
}
