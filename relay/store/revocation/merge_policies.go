package revocation

import (
	"encoding/json"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// mergePolicies keeps the newest change of each policy. In a tie the later source wins.
func (m *Merger) mergePolicies() error {
	have := m.own.policiesByName()
	for _, rec := range m.sources() {
		for _, p := range rec.Policies {
			name := policyName{p.Kind, p.Subject}
			was := have[name]
			unchanged := p.ChangedAt.Equal(was.ChangedAt) && p.Value == was.Value
			// Nothing removes a token's revocation, so only an altered backup can claim a later removal.
			revokes := p.Kind == state.PolicyTokenRevoked && p.Value != "" && !isTokenRevocation(was.Value)
			// Nothing changes a token either. An altered backup could raise its access, or hide its descent.
			correctsToken := m.IsRestore && p.Kind == state.PolicyAdminToken && p.Value != ""
			superseded := p.ChangedAt.Before(was.ChangedAt) && !revokes && !correctsToken
			if unchanged || superseded {
				continue
			}
			have[name] = p
			if err := m.Tx.Conn.Send(tables.InsertPolicy+"changed_at = excluded.changed_at",
				p.Kind, p.Subject, tables.Optional(p.Value), p.ChangedAt); err != nil {
				return err
			}
		}
	}
	return nil
}

func isTokenRevocation(value string) bool {
	var revocation *store.TokenRevocation
	return json.Unmarshal([]byte(value), &revocation) == nil && revocation != nil
}

// revokeUnconfirmedTokens revokes the admin tokens that neither a revocation record nor an intact
// replaced store has. Nothing else could show that they were revoked after the backup.
func (m *Merger) revokeUnconfirmedTokens() error {
	if !m.IsRestore {
		return nil
	}
	sources, settled := m.sources(), map[string]bool{}
	if m.Replaced != nil && m.Replaced.Salvaged {
		sources = m.Records
	}
	for _, rec := range sources {
		for _, p := range rec.Policies {
			if p.Kind == state.PolicyAdminToken {
				settled[p.Subject] = true
			}
		}
	}
	if err := m.Tx.Policies(state.PolicyTokenRevoked, "", func(p store.Policy) bool { settled[p.Subject] = true; return true }); err != nil {
		return err
	}
	var unconfirmed []string
	if err := m.Tx.Policies(state.PolicyAdminToken, "", func(p store.Policy) bool {
		if !settled[p.Subject] {
			unconfirmed = append(unconfirmed, p.Subject)
		}
		return true
	}); err != nil || len(unconfirmed) == 0 {
		return err
	}
	value, err := json.Marshal(store.TokenRevocation{Actor: store.ActorRestore, At: m.At})
	if err != nil {
		return err
	}
	for _, subject := range unconfirmed {
		if err := m.Tx.SetPolicy(store.Policy{Kind: state.PolicyTokenRevoked, Subject: subject, Value: value, ChangedAt: m.At}); err != nil {
			return err
		}
	}
	m.Warn("revoked %s, because revocations since the backup are unknown: create new ones with agentmbx relay admin tokens create NAME",
		display.Plural(len(unconfirmed), "admin token"))
	return nil
}

// indexSignIns writes the state.SignInHosts rows. It leaves those of other cloud keys, because the
// relay confirms each entry with its host's policy.
func (m *Merger) indexSignIns() error {
	hosts := map[string][]wire.PublicKey{}
	if err := m.Tx.Policies(state.PolicySignIns, "", func(p store.Policy) bool {
		var list []state.SignIn
		key, err := wire.ParsePublicKey(p.Subject)
		if err != nil || json.Unmarshal(p.Value, &list) != nil {
			m.Warn("the sign-ins of %q are malformed", p.Subject)
			return true
		}
		for _, term := range state.SignInTerms(list) {
			hosts[term] = append(hosts[term], key)
		}
		return true
	}); err != nil {
		return err
	}
	for term, keys := range hosts {
		value, err := json.Marshal(slices.Compact(keys))
		if err != nil {
			return err
		}
		if err := m.Tx.Conn.Send("INSERT INTO state (name, value) VALUES (?, ?) ON CONFLICT (name) DO UPDATE SET value = excluded.value",
			state.SignInHosts+term, string(value)); err != nil {
			return err
		}
	}
	return nil
}
