package merge

import (
	"encoding/json"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
)

// revokeUnconfirmedTokens revokes the admin tokens that neither an access record nor an intact
// replaced store has. Nothing else could show that they were revoked after the backup.
func (m *merger) revokeUnconfirmedTokens() error {
	if m.backupSchema == 0 { // not a restore
		return nil
	}
	sources, settled := m.accessSources(), map[string]bool{}
	if m.opts.Salvage != nil {
		sources = m.records
	}
	for _, a := range sources {
		for _, p := range a.Policies {
			if p.Kind == store.PolicyAdminToken {
				settled[p.Subject] = true
			}
		}
	}
	if err := m.tx.Policies(store.PolicyTokenRevoked, "", func(p store.Policy) bool { settled[p.Subject] = true; return true }); err != nil {
		return err
	}
	var unconfirmed []string
	if err := m.tx.Policies(store.PolicyAdminToken, "", func(p store.Policy) bool {
		if !settled[p.Subject] {
			unconfirmed = append(unconfirmed, p.Subject)
		}
		return true
	}); err != nil || len(unconfirmed) == 0 {
		return err
	}
	value, err := json.Marshal(store.TokenRevocation{Actor: store.ActorRestore, At: m.opts.At})
	if err != nil {
		return err
	}
	for _, subject := range unconfirmed {
		if err := m.tx.SetPolicy(store.Policy{Kind: store.PolicyTokenRevoked, Subject: subject, Value: value, ChangedAt: m.opts.At}); err != nil {
			return err
		}
	}
	m.addWarning("revoked %s, because revocations since the backup are unknown: create new ones with agentmbx relay admin tokens create",
		display.Plural(len(unconfirmed), "admin token"))
	return nil
}
