package offsite

import (
	"encoding/json"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
)

// Refusals returns the revocations, denials, rejections, holds, discards and private authority in
// r. Merging them gives no host access, even if a thief of the relay's key has forged the record.
func (r Record) Refusals() Access {
	a, _ := limitHistory(r.Access, 0) // a live host's rotation would give its place to another key
	a.Lifted, a.DenyLists = nil, nil
	a.Policies = slices.DeleteFunc(slices.Clone(a.Policies), func(p revocation.Policy) bool { return !refuses(p) })
	return a
}

func refuses(p revocation.Policy) bool {
	var value struct{ Name, State string }
	decoded := json.Unmarshal([]byte(p.Value), &value) == nil
	switch p.Kind {
	case store.PolicyWithheld, store.PolicyTokenRevoked:
		return p.Value != ""
	case store.PolicyAuthority:
		return decoded && value.Name != "" && value.Name != store.AuthorityOpen
	}
	return p.Kind == store.PolicyAdmission && value.State == store.AdmissionRejected
}

// onlyAuthority returns what a new store inherits from an earlier one that the operator has left
// behind: starting empty does not open a private relay.
func onlyAuthority(a Access) Access {
	return Access{V: a.V, StoreCreated: a.StoreCreated,
		Policies: slices.DeleteFunc(a.Policies, func(p revocation.Policy) bool { return p.Kind != store.PolicyAuthority })}
}
